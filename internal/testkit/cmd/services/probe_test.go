package main

import (
	"fmt"
	"regexp"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestProbeAcceptsOnlyAWorkingServer(t *testing.T) {
	t.Parallel()
	port := regexp.MustCompile(`127\.0\.0\.1:\d+`)
	for _, k := range testenv.Kinds() {
		if k.Variable == "" {
			continue
		}
		t.Run(k.Name, func(t *testing.T) {
			t.Parallel()
			if err := k.Probe(t.Context(), k.Address(t)); err != nil {
				t.Errorf("the shared server: %v", err)
			}
			if probe(t.Context(), k.Name, port.ReplaceAllString(k.Default, fmt.Sprint("127.0.0.1:", testenv.FreePort(t)))) == nil {
				t.Error("a closed port was accepted")
			}
		})
	}
}
