package transport

import "github.com/capbus/gocap/internal/util/optional"

// As returns the optional interface I of a transport. It tries t itself, then a method
// As(target any) bool that sets *target as in errors.As, and then the result of a method Unwrap.
//
// A wrapper that embeds Transport hides the optional interfaces, unless it has this method:
//
//	func (w wrapper) Unwrap() transport.Transport { return w.Transport }
//
// The optional calls then bypass the wrapper. A wrapper that changes messages, for example by
// encrypting bodies, must therefore implement Parking and Validator itself. A bus never unwraps
// for Versioned, whose result would replace the wrapper: implement it, and wrap the result again.
func As[I any](t Transport) (I, bool) { return optional.As[I](t, unwrap) }

func unwrap(v any) any {
	if w, ok := v.(interface{ Unwrap() Transport }); ok {
		return w.Unwrap()
	}
	return nil
}
