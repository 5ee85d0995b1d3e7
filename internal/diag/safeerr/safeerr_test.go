package safeerr_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/diag/safeerr"
	"github.com/capbus/gocap/internal/testkit/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// odd panics in the method of that name.
type odd string

func (e odd) at(method string) {
	if string(e) == method {
		panic(method)
	}
}

func (e odd) Error() string { e.at("Error"); return string(e) }
func (e odd) Unwrap() error { e.at("Unwrap"); return nil }
func (e odd) Is(error) bool { e.at("Is"); return false }
func (e odd) As(any) bool   { e.at("As"); return false }

type slice []error // two of them cannot be compared

func (slice) Error() string { return "slice" }

func TestError(t *testing.T) {
	t.Parallel()
	for _, good := range []error{nil, os.ErrClosed, slice{nil}, fmt.Errorf("a: %w", os.ErrClosed), errors.Join(slice{}, odd("none"))} {
		if whole, safe := safeerr.Error(good); !whole || fmt.Sprint(safe) != fmt.Sprint(good) {
			t.Errorf("%v became %v", good, safe)
		}
	}
	if _, safe := safeerr.Error(fmt.Errorf("a: %w", os.ErrClosed)); !errors.Is(safe, os.ErrClosed) {
		t.Errorf("%v is another error", safe)
	}
	for _, bad := range []error{(*net.OpError)(nil), (*os.PathError)(nil), odd("Error"), odd("Unwrap"), odd("Is"), odd("As")} {
		for _, err := range []error{bad, errors.Join(os.ErrClosed, bad)} {
			whole, safe := safeerr.Error(err)
			if whole || !strings.Contains(safe.Error(), fmt.Sprintf("%T", err)) {
				t.Errorf("%T with a %T became %v", err, bad, safe)
			}
		}
	}
}
