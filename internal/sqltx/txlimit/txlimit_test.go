package txlimit

import (
	"reflect"
	"testing"
)

func TestPoolAddsNoMethodToTheAPIOfAStorage(t *testing.T) {
	t.Parallel()
	for method := range reflect.TypeFor[*Pool]().Methods() {
		t.Errorf("Pool exports %s", method.Name)
	}
}
