package rabbitmq

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"time"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/util/await"
	"github.com/capbus/gocap/internal/util/backoff"
)

// minRenewalWait spaces the calls of a hook whose token is about to expire.
const minRenewalWait = 500 * time.Millisecond

// login is the application's SASL hook during the handshake of one connection.
type login struct {
	amqp091.Authentication

	ctx      context.Context //nolint:containedctx // Response takes none
	response string
}

// watchLogins wraps the mechanisms whose credentials can change.
func watchLogins(ctx context.Context, mechanisms []amqp091.Authentication) []amqp091.Authentication {
	mechanisms = slices.Clone(mechanisms)
	for i, m := range mechanisms {
		switch m.(type) {
		case *amqp091.PlainAuth, *amqp091.AMQPlainAuth, *amqp091.ExternalAuth:
		default:
			mechanisms[i] = &login{Authentication: m, ctx: ctx}
		}
	}
	return mechanisms
}

// Response implements amqp091.Authentication.
func (l *login) Response() string {
	l.response = l.ask(l.ctx)
	return l.response
}

// ask returns the hook's response, or "" if ctx ends first.
func (l *login) ask(ctx context.Context) string {
	var response string
	if !await.Done(ctx, 0, func() { response = l.Authentication.Response() }) {
		return ""
	}
	return response
}

// token is an OAuth 2 access token.
type token struct {
	text    string
	expires time.Time
}

// parseToken finds a JWT with an expiry in a response of the mechanism PLAIN. Only the broker verifies it.
func parseToken(response string) (token, bool) {
	password := response[strings.LastIndexByte(response, 0)+1:]
	parts := strings.Split(password, ".")
	if len(parts) != 3 {
		return token{}, false
	}
	var claims struct {
		Expires float64 `json:"exp"`
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil || claims.Expires <= 0 {
		return token{}, false
	}
	return token{password, time.Unix(int64(claims.Expires), 0)}, true
}

// renewToken gives the broker a new token before the current one expires, until ctx ends. Hooks
// often cache their token, so it asks again whenever half of the remaining time has passed.
//
// RabbitMQ 3.10 keeps a connection with an expired token open, and refuses its requests as if
// permissions were missing. Such a connection is closed, so that the next one logs in again.
func (c *conn) renewToken(ctx context.Context, l *login) {
	current, ok := parseToken(l.response)
	if !ok {
		return
	}
	// If the broker has accepted a token that seems expired, the local clock cannot judge it.
	clockAgrees := time.Now().Before(current.expires)
	for backoff.Sleep(ctx, max(time.Until(current.expires)/2, minRenewalWait)) {
		asking, cancel := context.WithTimeout(ctx, max(time.Until(current.expires), callTimeout))
		next, ok := parseToken(l.ask(asking))
		cancel()
		if ok && next.expires.After(current.expires) {
			if c.do(ctx, func() error { return c.UpdateSecret(next.text, "the token expires") }, nil) != nil {
				break
			}
			current = next
		} else if clockAgrees && time.Now().After(current.expires) {
			break
		}
	}
	c.kill()
}
