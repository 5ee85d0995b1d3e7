package gocap

import (
	"time"

	"github.com/capbus/gocap/transport"
)

// Kind identifies what failed: the sending of a message, or its handling.
type Kind uint8

// The kinds.
const (
	Publish   Kind = iota + 1 // the message could not be sent
	Subscribe                 // the message could not be handled
)

func (k Kind) String() string {
	if k == Publish {
		return "publish"
	}
	return "subscribe"
}

// FailedInfo describes a message that has failed permanently. Its body is decrypted if that is possible.
type FailedInfo struct {
	Kind              Kind
	Message           *transport.Message
	Group, Subscriber string // empty if Kind is Publish
	Attempts          int    // attempts that failed
	LastError         string // of the last attempt
	// Rejected means that no retry could help, whether or not attempts were left: the handler has returned
	// subscribe.Reject, the body cannot be decoded, or the transport has refused the message permanently.
	Rejected bool
	FailedAt time.Time // UTC, by this process's clock
}
