package mysqlpool

import (
	"testing"

	"github.com/go-sql-driver/mysql"
)

func TestPinnedKeyIsNotReplacedByUnverifiedTLS(t *testing.T) {
	t.Parallel()
	for key, wantTLS := range map[string]bool{"": true, "pinned": false} {
		c := &mysql.Config{Net: "tcp", ServerPubKey: key}
		if err := preferTLS(nil)(t.Context(), c); err != nil || (c.TLS != nil) != wantTLS {
			t.Errorf("with the key %q: TLS is %t, error %v", key, c.TLS != nil, err)
		}
	}
}
