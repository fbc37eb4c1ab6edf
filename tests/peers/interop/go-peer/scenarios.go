// What the grpc-go client does in each scenario. The pauses give a proxy the chance to misbehave; a correct
// outcome never depends on them.

package main

import (
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	pb "google.golang.org/grpc/interop/grpc_testing"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

var scenarios = map[string]func(context.Context, *run){
	"call":            call,
	"bursts":          bursts,
	"cancellations":   cancellations,
	"unary-deadline":  unaryDeadline,
	"stream-deadline": streamDeadline,
	"two-messages":    twoMessages,
	"large-message":   func(ctx context.Context, r *run) { uploads(ctx, r, 1, 20_000_000) },
	"small-messages":  func(ctx context.Context, r *run) { uploads(ctx, r, 20_000, 1_000) },
	"lockstep-upload": lockstepUpload,
	"stalled-uploads": stalledUploads,
}

// call makes one unary call. If it asks for a trailer, it also records the size of that trailer.
func call(ctx context.Context, r *run) {
	var trailers metadata.MD
	_, err := r.connect().EmptyCall(ctx, &pb.Empty{}, grpc.Trailer(&trailers))
	r.record(err)
	headers, _ := metadata.FromOutgoingContext(ctx)
	for _, name := range headers.Get("x-trailer") {
		for _, value := range trailers.Get(name) {
			r.count(fmt.Sprintf("trailer of %d bytes", len(value)))
		}
	}
}

// bursts makes two bursts of 50 concurrent calls.
func bursts(ctx context.Context, r *run) {
	client := r.connect()
	for range 2 {
		var calls sync.WaitGroup
		for range 50 {
			calls.Go(func() {
				_, err := client.EmptyCall(withDelay(ctx, "50ms"), &pb.Empty{})
				r.record(err)
			})
		}
		calls.Wait()
	}
}

// cancellations records the outcome of a quiet stream during which a second client cancels six slow calls.
func cancellations(ctx context.Context, r *run) {
	stream, err := openStream(ctx, r.connect())
	if err != nil {
		r.record(err)
		return
	}
	other := r.connect()
	for range 6 {
		time.Sleep(300 * time.Millisecond)
		callCtx, cancel := context.WithCancel(ctx)
		time.AfterFunc(200*time.Millisecond, cancel)
		if _, err := other.EmptyCall(withDelay(callCtx, "1h"), &pb.Empty{}); status.Code(err) != codes.Canceled {
			r.count(fmt.Sprintf("a call ended before it was cancelled: %v", err))
		}
	}
	time.Sleep(500 * time.Millisecond)
	r.record(exchange(stream, 0))
}

// unaryDeadline lets ten calls expire, and records any that fail before their deadline.
func unaryDeadline(ctx context.Context, r *run) {
	client := r.connect()
	for round := range 10 {
		// The timeouts differ so that they do not all line up with a proxy's timer.
		deadline := time.Now().Add(time.Duration(190+13*round) * time.Millisecond)
		callCtx, cancel := context.WithDeadline(ctx, deadline)
		_, err := client.EmptyCall(withDelay(callCtx, "1h"), &pb.Empty{})
		r.recordAt(deadline, err)
		cancel()
	}
}

// streamDeadline lets ten streams expire after their first response.
func streamDeadline(ctx context.Context, r *run) {
	client := r.connect()
	for round := range 10 {
		deadline := time.Now().Add(time.Duration(190+13*round) * time.Millisecond)
		callCtx, cancel := context.WithDeadline(ctx, deadline)
		stream, err := openStream(callCtx, client)
		if err == nil {
			_, err = stream.Recv()
		}
		r.recordAt(deadline, err)
		cancel()
	}
}

// twoMessages records the outcomes of two exchanges on one stream.
func twoMessages(ctx context.Context, r *run) {
	stream, err := openStream(ctx, r.connect())
	r.record(err)
	if err == nil {
		r.record(exchange(stream, 0))
	}
}

// uploads sends the messages after a first upload, which makes a proxy enlarge its flow-control windows.
func uploads(ctx context.Context, r *run, messages int, size int) {
	client := r.connect()
	upload(ctx, r, client, 1, fastBytes)
	upload(ctx, r, client, messages, size)
}

// upload sends messages on one stream, and records how many bytes the server received.
func upload(ctx context.Context, r *run, client pb.TestServiceClient, messages int, size int) {
	stream, err := client.StreamingInputCall(ctx)
	if err != nil {
		r.record(err)
		return
	}
	request := &pb.StreamingInputCallRequest{Payload: &pb.Payload{Body: make([]byte, size)}}
	// Send only reports that the stream has ended. CloseAndRecv returns the reason.
	for sent := 0; sent < messages && stream.Send(request) == nil; sent++ {
	}
	response, err := stream.CloseAndRecv()
	if err != nil {
		r.record(err)
		return
	}
	r.count(fmt.Sprintf("%d bytes received", response.GetAggregatedPayloadSize()))
}

// lockstepUpload sends as many bytes as uploads does, but waits for a response after each small message, so
// that nothing ever backs up.
func lockstepUpload(ctx context.Context, r *run) {
	stream, err := openStream(ctx, r.connect())
	for sent := 0; err == nil && sent < fastBytes+20_000_000; sent += 16_000 {
		err = exchange(stream, 16_000)
	}
	r.record(err)
}

// stalledUploads fills 40 streams that the server never reads, then makes a call on the same connection.
func stalledUploads(ctx context.Context, r *run) {
	client := r.connect()
	request := &pb.StreamingInputCallRequest{Payload: &pb.Payload{Body: make([]byte, 16_000)}}
	var sent atomic.Int64
	for range 40 {
		stream, err := client.StreamingInputCall(withDelay(ctx, "1h"))
		must(err)
		go func() {
			for stream.Send(request) == nil {
				sent.Add(1)
			}
		}()
	}
	for before := int64(-1); before != sent.Load(); time.Sleep(500 * time.Millisecond) {
		before = sent.Load()
	}
	// This call must fail before the uploads expire, because that would free their flow-control window.
	callCtx, cancel := context.WithTimeout(ctx, scenarioTimeout/4)
	defer cancel()
	_, err := client.EmptyCall(callCtx, &pb.Empty{})
	r.record(err)
}

// openStream opens a duplex stream and waits for the response to its first message.
func openStream(ctx context.Context, client pb.TestServiceClient) (pb.TestService_FullDuplexCallClient, error) {
	stream, err := client.FullDuplexCall(ctx)
	if err != nil {
		return nil, err
	}
	return stream, exchange(stream, 0)
}

// exchange sends a message with a payload of the given size, and waits for the response.
func exchange(stream pb.TestService_FullDuplexCallClient, size int) error {
	request := &pb.StreamingOutputCallRequest{Payload: &pb.Payload{Body: make([]byte, size)}}
	// Send returns io.EOF if the stream has ended. Recv then returns its status.
	if err := stream.Send(request); err != nil && err != io.EOF {
		return err
	}
	_, err := stream.Recv()
	return err
}

func withDelay(ctx context.Context, duration string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "x-delay", duration)
}

// run holds the target and the outcomes of one scenario.
type run struct {
	address  string
	mutex    sync.Mutex
	outcomes map[string]int
}

// connect returns a client with a new connection, which stays open until the process exits.
func (r *run) connect() pb.TestServiceClient {
	conn, err := grpc.NewClient("passthrough:///"+r.address,
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy())
	must(err)
	return pb.NewTestServiceClient(conn)
}

// record counts a gRPC status. It includes the message, except for the statuses that tests expect.
func (r *run) record(err error) {
	switch code := status.Code(err); code {
	case codes.OK, codes.DeadlineExceeded, codes.Unavailable:
		r.count(code.String())
	default:
		r.count(code.String() + ": " + status.Convert(err).Message())
	}
}

func (r *run) recordAt(deadline time.Time, err error) {
	if time.Now().Before(deadline) {
		r.count(status.Code(err).String() + " before the deadline")
	} else {
		r.record(err)
	}
}

func (r *run) count(outcome string) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.outcomes[outcome]++
}
