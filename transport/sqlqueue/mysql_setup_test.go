package sqlqueue

import (
	"errors"
	"testing"

	"github.com/capbus/gocap/internal/sqltx/database/distsql"
)

func TestVitessIsRefused(t *testing.T) {
	t.Parallel()
	if err := checkVariables(map[string]string{"version": "8.4.6-VITESS", "autocommit": "ON"}, 64<<20); !errors.Is(err, distsql.ErrVitess) {
		t.Errorf("got %v", err)
	}
}
