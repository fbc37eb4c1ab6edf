// Command go-peer provides the grpc-go and net/http peers that grpc-go's own interop programs do not cover.
// It only configures those libraries and never writes HTTP/2 frames itself.
//
//	go-peer grpc-server -port PORT [-max-streams N] [-read-rate BYTES_PER_SECOND]
//	go-peer http-server -port PORT
//	go-peer SCENARIO -port PORT [-header NAME=VALUE]...
//
// Everything uses HTTP/2 without TLS on 127.0.0.1. A scenario prints a JSON object that counts its outcomes,
// such as {"OK": 49, "Unavailable": 1}. The tests decide which outcomes are correct.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"
)

// A call that is still running after this time is stuck. No scenario depends on being faster.
const scenarioTimeout = 60 * time.Second

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: go-peer grpc-server|http-server|SCENARIO -port PORT")
	}
	command := os.Args[1]
	flags := flag.NewFlagSet(command, flag.ExitOnError)
	port := flags.Int("port", 0, "port on 127.0.0.1")
	maxStreams := flags.Uint("max-streams", 0, "SETTINGS_MAX_CONCURRENT_STREAMS, or 0 for no limit")
	readRate := flags.Int("read-rate", 0, "bytes read per second and connection, or 0 for no limit")
	headers := metadata.MD{}
	flags.Func("header", "NAME=VALUE to send with every call", func(text string) error {
		name, value, isPair := strings.Cut(text, "=")
		if !isPair {
			return errors.New("expected NAME=VALUE")
		}
		headers.Append(name, value)
		return nil
	})
	must(flags.Parse(os.Args[2:]))
	address := fmt.Sprintf("127.0.0.1:%d", *port)

	switch scenario := scenarios[command]; {
	case command == "grpc-server":
		must(serveGRPC(listen(address), uint32(*maxStreams), *readRate))
	case command == "http-server":
		must(serveHTTP(listen(address)))
	case scenario != nil:
		ctx, cancel := context.WithTimeout(context.Background(), scenarioTimeout)
		defer cancel()
		run := &run{address: address, outcomes: map[string]int{}}
		scenario(metadata.NewOutgoingContext(ctx, headers), run)
		must(json.NewEncoder(os.Stdout).Encode(run.outcomes))
	default:
		log.Fatalf("unknown command %q", command)
	}
}

func listen(address string) net.Listener {
	listener, err := net.Listen("tcp", address)
	must(err)
	return listener
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
