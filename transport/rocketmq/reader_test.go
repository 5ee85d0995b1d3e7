package rocketmq

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
)

// The inbox has forgotten the messages of a month ago, so it would not drop their repeats.
func TestRewindIgnoresWhatWasReadBeforeOtherMembers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var searched string
		tr := openMock(t, "only:1", func(_ string, request remoting.Frame) remoting.Frame {
			if searched = request.Fields["timestamp"]; searched != "" {
				return remoting.Frame{Code: remoting.SystemError}
			}
			return remoting.Frame{Fields: remoting.Fields{"offset": "1000", "nextBeginOffset": "990", "minOffset": "0", "maxOffset": "990"}}
		})
		conn, err := tr.control.Get(t.Context(), "broker:1")
		if err != nil {
			t.Fatal(err)
		}
		q := remoting.Queue{Topic: "gocap"}
		m := &member{Transport: tr, group: tr.group(transport.Source{Group: "g"})}
		m.group.lastRead[q] = mark{5, time.Now().AddDate(0, -1, 0)}
		_ = m.readQueue(t.Context(), conn, q) // it ends with the refused search
		millis, _ := strconv.ParseInt(searched, 10, 64)
		if back := time.Since(time.UnixMilli(millis)); back.Round(time.Minute) != time.Hour {
			t.Errorf("the group goes back by %v, want an hour", back)
		}
	})
}
