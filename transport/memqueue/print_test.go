package memqueue_test

import (
	"fmt"
	"testing"

	"github.com/capbus/gocap/transport/memqueue"
)

func TestPrintingAQueueReadsNoState(t *testing.T) {
	t.Parallel()
	q := memqueue.New(memqueue.Config{})
	if got := fmt.Sprintf("%v %+v %#v", q, q, q); got != "memqueue memqueue memqueue" {
		t.Errorf("got %q", got)
	}
}
