package remoting

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Code is the kind of a request, or the outcome in a response.
type Code int

const (
	pullMessages    Code = 11
	queryOffset     Code = 14
	updateOffset    Code = 15
	createTopic     Code = 17
	getBrokerConfig Code = 26
	searchOffset    Code = 29
	getMaxOffset    Code = 30
	getMinOffset    Code = 31
	heartbeat       Code = 34
	unregister      Code = 35
	listConsumers   Code = 38
	membersChanged  Code = 40 // sent by the broker
	putValue        Code = 100
	getValue        Code = 101
	getRoute        Code = 105
	getClusters     Code = 106
	sendBatch       Code = 320
)

// The outcomes of requests.
const (
	Success        Code = 0
	SystemError    Code = 1
	SystemBusy     Code = 2
	NotSupported   Code = 3
	FlushTimeout   Code = 10
	NoReplica      Code = 11
	ReplicaTimeout Code = 12
	IllegalMessage Code = 13
	NoPermission   Code = 16
	NoTopic        Code = 17
	NoNewMessage   Code = 19
	PullAgain      Code = 20
	OffsetMoved    Code = 21
	NotFound       Code = 22
	NoGroup        Code = 26
	FlowControl    Code = 215
	goAway         Code = 1500
	// Suspended is not in the protocol. It replaces NoPermission if an operator has turned off a group's consumption.
	Suspended Code = -16
)

// Error is a response other than Success.
type Error struct {
	Code   Code
	Remark string
}

func (e *Error) Error() string {
	if e.Code == Suspended {
		return "the consumer group is suspended"
	}
	return fmt.Sprintf("%.300s (code %d)", e.Remark, e.Code)
}

// Is reports whether err is a response with one of the codes.
func Is(err error, codes ...Code) bool {
	refusal, ok := errors.AsType[*Error](err)
	return ok && slices.Contains(codes, refusal.Code)
}

// err returns the outcome of a response. Brokers report some exceptions as SystemError, so only the remark identifies those.
func (f *Frame) err() error {
	if f.Code == Success {
		return nil
	}
	remark, _, _ := strings.Cut(f.Remark, "\n")
	e := &Error{f.Code, remark}
	switch {
	case f.Code == SystemError && strings.Contains(remark, "AclException"):
		e.Code = NoPermission
	case f.Code == SystemError && strings.Contains(remark, "size exceeded"):
		e.Code = IllegalMessage
	case f.Code == NoPermission && strings.HasPrefix(remark, "subscription group no permission"): // RocketMQ 4 has no field for it
		e.Code = Suspended
	case f.Code == FlushTimeout:
		e.Remark = "the broker did not write to its disk in time"
	case f.Code == NoReplica || f.Code == ReplicaTimeout:
		e.Remark = "no replica has confirmed the message"
	}
	return e
}
