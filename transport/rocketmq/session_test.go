package rocketmq

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// A broker processes heartbeats on other threads than the request to leave.
func TestStoppingMemberWaitsForItsHeartbeat(t *testing.T) {
	t.Parallel()
	const heartbeat remoting.Code = 34
	const stopAfter = 100 * time.Millisecond
	for delay, want := range map[time.Duration]time.Duration{
		time.Second:            time.Second,
		2 * broker.StopTimeout: stopAfter + broker.StopTimeout,
	} {
		synctest.Test(t, func(t *testing.T) {
			tr := openMock(t, "only:1", func(_ string, request remoting.Frame) remoting.Frame {
				if request.Code == heartbeat {
					time.Sleep(delay)
				}
				return remoting.Frame{}
			})
			conn, err := tr.control.Get(t.Context(), "broker:1")
			if err != nil {
				t.Fatal(err)
			}
			s := &session{member: &member{Transport: tr, group: tr.group(transport.Source{Group: "g"})}}
			ctx, cancel := context.WithTimeout(t.Context(), stopAfter)
			defer cancel()
			begun := time.Now()
			_, _ = s.share(ctx, conn, "broker:1", true)
			if took := time.Since(begun); took != want {
				t.Errorf("with a reply after %v, the member went on to leave after %v, want %v", delay, took, want)
			}
			time.Sleep(delay) // the mock ends
		})
	}
}
