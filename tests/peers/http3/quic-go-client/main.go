// Command quic-go-client is an HTTP/3 client that ../clients.ts controls. It reads one JSON command per
// line from standard input, runs the commands concurrently, and prints one JSON reply for each. It
// connects only to the loopback address, and exits when its input is closed.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/http3"
)

// command has the fields of all commands. ../clients.ts describes them.
type command struct {
	ID, Connection, Stream                     int
	Op                                         string
	Port                                       int
	IsIpv6                                     bool
	LocalAddress                               string
	ServerName, CaFile, CertFile, KeyFile      string
	IdleTimeoutMs, HandshakeTimeoutMs          int
	WindowBytes                                uint64
	Method, Authority, Path                    string
	Headers, Trailers                          map[string]string
	HasBody                                    bool
	Data                                       []byte
	Bytes                                      int64
	Connections, Streams, Requests, PerConnect int
	ShouldKeepOpen                             bool
}

type reply map[string]any

type connection struct {
	quic   *quic.Conn
	http   *http3.ClientConn
	isIpv6 bool
}

type stream struct {
	upload   *io.PipeWriter
	cancel   context.CancelFunc
	answered chan struct{}
	response *http.Response
	err      error
}

// objects holds the connections, streams and loads, by the ID of the command that created them.
var objects sync.Map

func lookup[T any](id int) *T {
	object, _ := objects.Load(id)
	return object.(*T)
}

var operations = map[string]func(*command) (reply, error){
	"connect": connect, "migrate": migrate, "closed": closed, "close": closeConnection,
	"open": open, "write": write, "end": end, "response": response, "read": read, "cancel": cancel,
	"startLoad": startLoad, "loadCounts": loadCounts, "finishLoad": finishLoad,
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var outputLock sync.Mutex
	for {
		c := &command{}
		if err := input.Decode(c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		go func() {
			result, err := reply(nil), fmt.Errorf("the quic-go client does not support %s", c.Op)
			if operation := operations[c.Op]; operation != nil {
				result, err = operation(c)
			}
			message := reply{"id": c.ID, "result": result}
			if err != nil {
				message["error"] = err.Error()
			}
			outputLock.Lock()
			defer outputLock.Unlock()
			if err := output.Encode(message); err != nil {
				log.Fatal(err)
			}
		}()
	}
}

func loopback(isIpv6 bool) net.IP {
	if isIpv6 {
		return net.IPv6loopback
	}
	return net.IPv4(127, 0, 0, 1)
}

// newTransport opens a UDP socket on a free port of localAddress, which defaults to the loopback address.
func newTransport(localAddress string, isIpv6 bool) (*quic.Transport, error) {
	ip := net.ParseIP(localAddress)
	if ip == nil {
		ip = loopback(isIpv6)
	}
	socket, err := net.ListenUDP("udp", &net.UDPAddr{IP: ip})
	return &quic.Transport{Conn: socket}, err
}

func tlsConfig(c *command) (*tls.Config, error) {
	config := &tls.Config{ServerName: c.ServerName, NextProtos: []string{http3.NextProtoH3}}
	config.InsecureSkipVerify = c.CaFile == ""
	if c.CaFile != "" {
		pem, err := os.ReadFile(c.CaFile)
		if err != nil {
			return nil, err
		}
		config.RootCAs = x509.NewCertPool()
		config.RootCAs.AppendCertsFromPEM(pem)
	}
	if c.CertFile != "" {
		certificate, err := tls.LoadX509KeyPair(c.CertFile, c.KeyFile)
		if err != nil {
			return nil, err
		}
		config.Certificates = []tls.Certificate{certificate}
	}
	return config, nil
}

func dial(ctx context.Context, transport *quic.Transport, c *command) (*quic.Conn, error) {
	config, err := tlsConfig(c)
	if err != nil {
		return nil, err
	}
	return transport.Dial(ctx, &net.UDPAddr{IP: loopback(c.IsIpv6), Port: c.Port}, config, &quic.Config{
		MaxIdleTimeout:             time.Duration(c.IdleTimeoutMs) * time.Millisecond,
		HandshakeIdleTimeout:       time.Duration(c.HandshakeTimeoutMs) * time.Millisecond,
		InitialStreamReceiveWindow: c.WindowBytes,
		MaxStreamReceiveWindow:     c.WindowBytes,
	})
}

func connect(c *command) (reply, error) {
	transport, err := newTransport(c.LocalAddress, c.IsIpv6)
	if err != nil {
		return nil, err
	}
	conn, err := dial(context.Background(), transport, c)
	if err != nil {
		return nil, err
	}
	client := (&http3.Transport{DisableCompression: true}).NewClientConn(conn)
	objects.Store(c.ID, &connection{conn, client, c.IsIpv6})
	state := conn.ConnectionState().TLS
	names := state.PeerCertificates[0].DNSNames
	return reply{
		"cipher":           tls.CipherSuiteName(state.CipherSuite),
		"group":            state.CurveID.String(),
		"certificateNames": names,
	}, nil
}

func migrate(c *command) (reply, error) {
	conn := lookup[connection](c.Connection)
	transport, err := newTransport(c.LocalAddress, conn.isIpv6)
	if err != nil {
		return nil, err
	}
	path, err := conn.quic.AddPath(transport)
	if err != nil {
		return nil, err
	}
	if err := path.Probe(conn.quic.Context()); err != nil {
		return nil, err
	}
	return nil, path.Switch()
}

func closed(c *command) (reply, error) {
	ctx := lookup[connection](c.Connection).quic.Context()
	<-ctx.Done()
	return reply{"reason": context.Cause(ctx).Error()}, nil
}

func closeConnection(c *command) (reply, error) {
	code := quic.ApplicationErrorCode(http3.ErrCodeNoError)
	return nil, lookup[connection](c.Connection).quic.CloseWithError(code, "")
}

func newRequest(ctx context.Context, c *command, body io.Reader) (*http.Request, error) {
	request, err := http.NewRequestWithContext(ctx, c.Method, "https://"+c.Authority+c.Path, body)
	if err != nil {
		return nil, err
	}
	for name, value := range c.Headers {
		request.Header.Set(name, value)
	}
	if length := request.Header.Get("content-length"); length != "" {
		_, err = fmt.Sscan(length, &request.ContentLength)
	}
	for name, value := range c.Trailers {
		if request.Trailer == nil {
			request.Trailer = http.Header{}
		}
		request.Trailer.Set(name, value)
	}
	return request, err
}

func open(c *command) (reply, error) {
	ctx, cancel := context.WithCancel(context.Background())
	s := &stream{cancel: cancel, answered: make(chan struct{})}
	var body io.Reader
	if c.HasBody {
		body, s.upload = io.Pipe()
	}
	objects.Store(c.ID, s)
	request, err := newRequest(ctx, c, body)
	if err != nil {
		return nil, err
	}
	go func() {
		s.response, s.err = lookup[connection](c.Connection).http.RoundTrip(request)
		close(s.answered)
	}()
	return nil, nil
}

func write(c *command) (reply, error) {
	_, err := lookup[stream](c.Stream).upload.Write(c.Data)
	return nil, err
}

func end(c *command) (reply, error) {
	return nil, lookup[stream](c.Stream).upload.Close()
}

func response(c *command) (reply, error) {
	s := lookup[stream](c.Stream)
	<-s.answered
	if s.err != nil {
		return nil, s.err
	}
	return reply{"status": s.response.StatusCode, "headers": flatten(s.response.Header)}, nil
}

func read(c *command) (reply, error) {
	if _, err := response(c); err != nil {
		return nil, err
	}
	response := lookup[stream](c.Stream).response
	data, err := io.ReadAll(io.LimitReader(response.Body, c.Bytes))
	return reply{"data": data, "trailers": flatten(response.Trailer)}, err
}

func cancel(c *command) (reply, error) {
	s := lookup[stream](c.Stream)
	s.cancel()
	if s.upload != nil {
		s.upload.CloseWithError(errors.New("cancelled"))
	}
	return nil, nil
}

func flatten(header http.Header) map[string]string {
	fields := map[string]string{}
	for name, values := range header {
		if len(values) > 0 {
			fields[strings.ToLower(name)] = strings.Join(values, ", ")
		}
	}
	return fields
}
