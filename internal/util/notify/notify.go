// Package notify wakes a goroutine that waits on a channel.
package notify

// Signal sends on c unless that would block. With a buffer of one, the signals that nobody has taken yet count as one.
func Signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
