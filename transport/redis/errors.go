package redis

import (
	"crypto/tls"
	"errors"
	"fmt"
	"slices"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport/internal/broker"
)

// Redis gives many errors the code ERR, so the start of their text has to serve as one.
const codeUnknownCommand = "unknown command"

// A refusal is a kind of error reply.
type refusal struct {
	code      string
	transient bool // it can end without an operator
	perKey    bool // commands on other keys may work
	remedy    string
}

// refusalOf describes an error reply. It reports false for errors of the network.
func refusalOf(err error) (refusal, bool) {
	if _, ok := errors.AsType[goredis.Error](err); !ok {
		return refusal{}, false
	}
	const migrating = "the hash slot is migrating; if that persists, complete the resharding"
	const memory = "raise maxmemory, or look for a stopped or retired group with XINFO GROUPS; if there is none, " +
		"grant the receivers +info, or lower their Config.Retention if they have one; see docs/redis.md#a-full-server"
	const quota = "raise the limits of the hosted server's plan"
	for _, r := range []refusal{
		{code: "OOM", transient: true, perKey: true, remedy: memory},
		{code: "NOREPLICAS", transient: true, remedy: "connect a replica, or lower min-replicas-to-write"},
		{code: "max number of clients", transient: true, remedy: "raise maxclients"},
		{code: "max requests limit exceeded", transient: true, remedy: quota},
		{code: "max daily request limit exceeded", transient: true, remedy: quota},
		{code: "max concurrent connections exceeded", transient: true, remedy: quota},
		{code: "READONLY", transient: true, remedy: "the server is a replica; connect to the primary"},
		{code: "MASTERDOWN", transient: true, remedy: "the server is a replica; connect to the primary"},
		{code: "CLUSTERDOWN Hash slot not served", transient: true, remedy: "assign all hash slots to nodes"},
		{code: "CLUSTERDOWN", transient: true},
		{code: "MOVED", transient: true},
		{code: "ASK", transient: true, remedy: migrating},
		{code: "TRYAGAIN", transient: true, remedy: migrating},
		{code: "LOADING", transient: true},
		{code: "BUSY ", transient: true},
		{code: "UNBLOCKED", transient: true},
		{code: "WAIT cannot be used", transient: true},
		{code: "MISCONF", transient: true, remedy: "repair the server's disk; see also stop-writes-on-bgsave-error"},
		{code: "CROSSSLOT", remedy: `give Config.Prefix a hash tag such as "{orders}"`},
		{code: "This instance has cluster support disabled", remedy: "give Config.Options one address without IsClusterMode"},
		{code: "NOPERM", perKey: true, remedy: "see the privileges in docs/redis.md"},
		{code: "The user executing the script", perKey: true, remedy: "see the privileges in docs/redis.md"},
		{code: "ACL failure in script", perKey: true, remedy: "see the privileges in docs/redis.md"},
		{code: "WRONGTYPE", perKey: true},
		{code: codeUnknownCommand, remedy: "the command must not be disabled or renamed (rename-command)"},
		{code: "NOAUTH"},
		{code: "WRONGPASS"},
		{code: "AUTH"},
		{code: "DENIED"},
		{code: "DB index", remedy: "choose a database below the server's setting databases"},
		{code: "Protocol error"},
	} {
		if goredis.HasErrorPrefix(err, r.code) {
			return r, true
		}
	}
	return refusal{transient: true, perKey: true}, true
}

// explain adds the remedy to an error, if one is known.
func explain(err error) error {
	if hasCode(err, codeUnknownCommand) {
		text, _, _ := strings.Cut(err.Error(), ", with args") // they can include a body
		err = rewordedError{err, text}
	}
	if r, _ := refusalOf(err); r.remedy != "" {
		return fmt.Errorf("%w (%s)", err, r.remedy)
	}
	return err
}

type rewordedError struct {
	cause error
	text  string
}

func (e rewordedError) Error() string { return e.text }
func (e rewordedError) Unwrap() error { return e.cause }

// A setupError is a setting that an operator has to change.
type setupError string

func (e setupError) Error() string { return string(e) }

// classify marks every error as an outage, except those that need an operator.
func classify(err error) error {
	if err == nil {
		return nil
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	_, setup := errors.AsType[setupError](err)
	if r, refused := refusalOf(err); untrusted || setup || refused && !r.transient {
		return fmt.Errorf("redis: %w", explain(err))
	}
	return fmt.Errorf("redis: %w", broker.Unavailable(explain(err)))
}

func concernsKey(err error) bool {
	r, _ := refusalOf(err)
	return r.perKey
}

// commandDenied reports whether a command is unavailable whatever its keys.
func commandDenied(err error) bool {
	return hasCode(err, codeUnknownCommand) || hasCode(err, "NOPERM") && strings.Contains(err.Error(), "to run the")
}

func hasCode(err error, codes ...string) bool {
	return slices.ContainsFunc(codes, func(code string) bool { return goredis.HasErrorPrefix(err, code) })
}
