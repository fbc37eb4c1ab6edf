package main

// This file generates load with quic-go's own connection pool, which opens a new connection after a GOAWAY.

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

type load struct {
	workers   sync.WaitGroup
	isStopped atomic.Bool
	started   atomic.Int64
	dials     atomic.Int64
	lock      sync.Mutex
	// outcomes counts the requests by "STATUS BODY_BYTES", or by their error.
	outcomes map[string]int
}

func startLoad(c *command) (reply, error) {
	l := &load{outcomes: map[string]int{}}
	objects.Store(c.ID, l)
	for range c.Connections {
		socket, err := newTransport(c.LocalAddress, c.IsIpv6)
		if err != nil {
			return nil, err
		}
		l.workers.Go(func() {
			for !l.isFinished(c) {
				l.runPool(c, socket)
			}
		})
	}
	return nil, nil
}

func (l *load) isFinished(c *command) bool {
	return l.isStopped.Load() || (c.Requests > 0 && l.started.Load() >= int64(c.Requests))
}

// runPool sends requests on c.Streams concurrent streams, until the load finishes or it has sent c.PerConnect.
func (l *load) runPool(c *command, socket *quic.Transport) {
	pool := &http3.Transport{
		DisableCompression: true,
		Dial: func(ctx context.Context, _ string, _ *tls.Config, _ *quic.Config) (*quic.Conn, error) {
			l.dials.Add(1)
			return dial(ctx, socket, c)
		},
	}
	var streams sync.WaitGroup
	var sent atomic.Int64
	for range c.Streams {
		streams.Go(func() {
			for !l.isStopped.Load() && (c.PerConnect == 0 || sent.Add(1) <= int64(c.PerConnect)) {
				if number := l.started.Add(1); c.Requests > 0 && number > int64(c.Requests) {
					return
				}
				outcome := fetch(pool, c)
				l.lock.Lock()
				l.outcomes[outcome]++
				l.lock.Unlock()
			}
		})
	}
	streams.Wait()
	if c.ShouldKeepOpen {
		objects.Store(pool, pool)
	} else {
		pool.Close()
	}
}

func fetch(pool *http3.Transport, c *command) string {
	request, err := newRequest(context.Background(), c, nil)
	if err != nil {
		return err.Error()
	}
	response, err := pool.RoundTrip(request)
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	length, err := io.Copy(io.Discard, response.Body)
	if err != nil {
		return err.Error()
	}
	return fmt.Sprint(response.StatusCode, length)
}

func loadCounts(c *command) (reply, error) {
	l := lookup[load](c.Stream)
	l.lock.Lock()
	defer l.lock.Unlock()
	return reply{"outcomes": maps.Clone(l.outcomes), "connections": l.dials.Load()}, nil
}

// finishLoad waits for a load with a fixed number of requests, and stops any other load.
func finishLoad(c *command) (reply, error) {
	l := lookup[load](c.Stream)
	l.isStopped.Store(c.Requests == 0)
	l.workers.Wait()
	return loadCounts(c)
}
