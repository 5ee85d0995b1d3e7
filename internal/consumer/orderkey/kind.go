package orderkey

// One release handles account 7 with OrderedWith, so the inbox stores its withdrawal under the key "7". The next release
// uses Sequential, and stores the account's closing under the key "gocap-sequence:0", which names a partition of the broker.
// A poll sees two unrelated keys, and would start the closing while the withdrawal still waits for its retry.
//
// Nothing in those keys shows that they belong to one account. So this file only tells their kinds apart, and
// rollout/barrier.go lets a row wait for every older row of another kind.

// Kind says where a stored key comes from. Rows with keys of different kinds may belong to one message key.
type Kind uint8

// The kinds.
const (
	FromMessage   Kind = iota // the sender's key
	FromPartition             // a place in the broker
	Moved                     // of a row that has moved into a sequence, and whose partition is unknown
)

// In the index, the keys of the kinds FromPartition and Moved lie between these two.
const (
	beforeDerived  = "gocap-sequenc"
	afterSequences = "gocap-sequence;"
)

// KindOf returns the kind of a stored key.
func KindOf(key string) Kind {
	switch {
	case key == unknownSequence:
		return Moved
	case IsSequence(key):
		return FromPartition
	}
	return FromMessage
}

// Range is the keys between two others. An empty Before stands for the end of the index.
type Range struct{ After, Before string }

// Others returns the ranges that have all keys of the kinds for which a row of this kind can have to wait.
func (k Kind) Others() []Range {
	switch k {
	case FromMessage:
		return []Range{{After: beforeDerived, Before: afterSequences}}
	case FromPartition:
		return []Range{{Before: sequencePrefix}, {After: afterSequences}}
	default:
		return nil
	}
}
