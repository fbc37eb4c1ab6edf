// A net/http server whose responses are ordinary in HTTP/2 but trip up a proxy that applies HTTP/1.1 rules.

package main

import (
	"io"
	"log"
	"net"
	"net/http"
	"strconv"
)

func serveHTTP(listener net.Listener) error {
	mux := http.NewServeMux()
	// net/http adds a content-length to this short response by itself, and still sends the trailer.
	mux.HandleFunc("/grpc.testing.TestService/EmptyCall", func(w http.ResponseWriter, r *http.Request) {
		discardBody(r)
		w.Header().Set("Content-Type", "application/grpc")
		w.Header().Set("Trailer", "Grpc-Status")
		emptyMessage := make([]byte, 5)
		write(w, emptyMessage)
		w.Header().Set("Grpc-Status", "0")
	})
	mux.HandleFunc("/checksum", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Trailer", "X-Checksum")
		write(w, []byte("hello"))
		w.Header().Set("X-Checksum", "5d41402a")
	})
	mux.HandleFunc("/request-trailer", func(w http.ResponseWriter, r *http.Request) {
		size := discardBody(r)
		write(w, []byte(strconv.FormatInt(size, 10)+" "+r.Trailer.Get("X-Checksum")))
	})
	mux.HandleFunc("/trailing-space", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Security-Policy", "default-src 'self'; ")
		write(w, []byte("hello"))
	})
	mux.HandleFunc("/unauthorized", func(w http.ResponseWriter, r *http.Request) {
		http.Error(w, "log in first", http.StatusUnauthorized)
	})
	protocols := &http.Protocols{}
	protocols.SetUnencryptedHTTP2(true)
	return (&http.Server{Handler: mux, Protocols: protocols}).Serve(listener)
}

func discardBody(r *http.Request) int64 {
	size, err := io.Copy(io.Discard, r.Body)
	if err != nil {
		log.Printf("reading the request for %s: %v", r.URL.Path, err)
	}
	return size
}

func write(w http.ResponseWriter, body []byte) {
	if _, err := w.Write(body); err != nil {
		log.Printf("writing the response: %v", err)
	}
}
