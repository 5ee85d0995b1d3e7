package mysqlpool

import (
	"context"
	"crypto/tls"
	"strings"

	"github.com/go-sql-driver/mysql"
)

// Hook changes the settings of one new connection.
type Hook func(context.Context, *mysql.Config) error

// preferTLS returns a hook that calls first, and then has the effect of tls=preferred unless first has chosen TLS.
// The DSN's parameter would also let that choice fall back to clear text. And without a hook, the driver
// shares its settings between connections, so that one server without TLS would turn it off for all later ones.
// A pinned serverPubKey turns it off, because inside TLS the driver would send the password to an unverified server.
func preferTLS(first Hook) Hook {
	return func(ctx context.Context, c *mysql.Config) error {
		if first != nil {
			if err := first(ctx, c); err != nil {
				return err
			}
		}
		if c.TLS == nil && c.ServerPubKey == "" && strings.HasPrefix(c.Net, "tcp") {
			c.TLS = &tls.Config{InsecureSkipVerify: true} //nolint:gosec // it replaces clear text, as sslmode=prefer does
			c.AllowFallbackToPlaintext = true
		}
		return nil
	}
}
