// Package safeerr makes errors of foreign code safe to inspect.
package safeerr

import (
	"errors"
	"fmt"
)

// sentinel is an error that no foreign code knows.
type sentinel struct{}

func (sentinel) Error() string { return "sentinel" }

// Error returns true, and err, if its text, errors.Is and errors.As can be asked
// for. One that panics then, such as a nil pointer in an error (a nil *net.OpError
// has a text, and panics in Unwrap), is replaced, with false: the panic would come
// in an unexpected place, and end the process.
func Error(err error) (whole bool, safe error) {
	if err == nil {
		return true, nil
	}
	defer func() {
		if p := recover(); p != nil {
			whole = false
			safe = fmt.Errorf("an error of type %T, whose methods panic: %v", err, p)
		}
	}()
	_ = err.Error()
	errors.Is(err, sentinel{})
	errors.As(err, new(sentinel))
	return true, err
}
