package transport

// KeyRunLimiter is an optional interface of a transport with Traits.PipelinesKeys that sometimes has to
// confirm each message of a key before the next. A Send of a long key run would then delay the other keys.
type KeyRunLimiter interface {
	// KeyRunLimit returns how many messages of a key, beginning with first, the next Send should
	// have at most. It must not block. A Send with more messages still keeps their order.
	KeyRunLimit(first *Message) int
}
