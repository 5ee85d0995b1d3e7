package testrig

import (
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// Limited is a transport with narrow limits.
type Limited struct{ *memqueue.Queue }

// Traits implements transport.Transport.
func (Limited) Traits() transport.Traits {
	return transport.Traits{Name: "limited", MaxTopic: 10, MaxMessage: 20}
}

// Elsewhere is a transport with another destination.
type Elsewhere struct{ *memqueue.Queue }

// Traits implements transport.Transport.
func (e Elsewhere) Traits() transport.Traits {
	t := e.Queue.Traits()
	t.Destination = "elsewhere"
	return t
}
