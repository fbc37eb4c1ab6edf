// A grpc-go server with default settings, including its keepalive enforcement. Request metadata selects how it
// responds:
//
//	x-delay: DURATION       wait before reading or responding
//	x-trailer: NAME         send this trailer, with a value of x-trailer-bytes bytes
//	x-exit-after: COUNT     respond to this many messages on a duplex stream, and exit on the next one

package main

import (
	"context"
	"io"
	"net"
	"os"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

func serveGRPC(listener net.Listener, maxStreams uint32, readRate int) error {
	server := grpc.NewServer(grpc.MaxConcurrentStreams(maxStreams), grpc.MaxRecvMsgSize(64<<20))
	pb.RegisterTestServiceServer(server, testService{})
	if readRate > 0 {
		listener = slowListener{listener, readRate}
	}
	return server.Serve(listener)
}

type testService struct {
	pb.UnimplementedTestServiceServer
}

func (testService) EmptyCall(ctx context.Context, _ *pb.Empty) (*pb.Empty, error) {
	if name := header(ctx, "x-trailer"); name != "" {
		value := strings.Repeat("a", numberHeader(ctx, "x-trailer-bytes"))
		must(grpc.SetTrailer(ctx, metadata.Pairs(name, value)))
	}
	return &pb.Empty{}, delay(ctx)
}

// StreamingInputCall responds with the number of payload bytes that it received.
func (testService) StreamingInputCall(stream pb.TestService_StreamingInputCallServer) error {
	if err := delay(stream.Context()); err != nil {
		return err
	}
	response := &pb.StreamingInputCallResponse{}
	for {
		request, err := stream.Recv()
		if err == io.EOF {
			return stream.SendAndClose(response)
		}
		if err != nil {
			return err
		}
		response.AggregatedPayloadSize += int32(len(request.GetPayload().GetBody()))
	}
}

// FullDuplexCall responds to each message with an empty one.
func (testService) FullDuplexCall(stream pb.TestService_FullDuplexCallServer) error {
	exitAfter := numberHeader(stream.Context(), "x-exit-after")
	for count := 1; ; count++ {
		if _, err := stream.Recv(); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if exitAfter > 0 && count > exitAfter {
			os.Exit(0)
		}
		if err := stream.Send(&pb.StreamingOutputCallResponse{}); err != nil {
			return err
		}
	}
}

func delay(ctx context.Context) error {
	text := header(ctx, "x-delay")
	if text == "" {
		return nil
	}
	duration, err := time.ParseDuration(text)
	must(err)
	select {
	case <-time.After(duration):
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

func header(ctx context.Context, name string) string {
	return strings.Join(metadata.ValueFromIncomingContext(ctx, name), ",")
}

// numberHeader returns 0 if the header is missing.
func numberHeader(ctx context.Context, name string) int {
	text := header(ctx, name)
	if text == "" {
		return 0
	}
	number, err := strconv.Atoi(text)
	must(err)
	return number
}

// slowListener limits how fast the server reads from a connection after its first fastBytes, as a host does
// when it becomes overloaded.
type slowListener struct {
	net.Listener
	bytesPerSecond int
}

func (listener slowListener) Accept() (net.Conn, error) {
	conn, err := listener.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &slowConn{Conn: conn, bytesPerSecond: listener.bytesPerSecond}, nil
}

const fastBytes = 16_000_000

type slowConn struct {
	net.Conn
	bytesPerSecond int
	bytesRead      int
}

func (conn *slowConn) Read(buffer []byte) (int, error) {
	count, err := conn.Conn.Read(buffer)
	if conn.bytesRead += count; conn.bytesRead > fastBytes {
		time.Sleep(time.Duration(count) * time.Second / time.Duration(conn.bytesPerSecond))
	}
	return count, err
}
