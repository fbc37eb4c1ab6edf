// Runs the Gateway API conformance suite, which is a library of Go tests, as a program. It accepts the
// suite's flags and those of `go test`, and finds the API server through KUBECONFIG.
package main

import (
	"regexp"
	"testing"

	"sigs.k8s.io/gateway-api/conformance"
)

func main() {
	tests := []testing.InternalTest{{Name: "TestConformance", F: conformance.RunConformance}}
	testing.Main(regexp.MatchString, tests, nil, nil)
}
