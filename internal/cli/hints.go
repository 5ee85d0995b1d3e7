package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	"github.com/capbus/gocap/internal/address"
)

// A suggested command is pasted into the same shell. It inherits the environment, but not the flags, and without those it
// would read or even create other tables.

// suggestedCommand finds the commands in a text.
var suggestedCommand = regexp.MustCompile("(: |['`])gocap ")

// tableArgs returns the flags that have selected the tables, except --service, each followed by a space.
func (w locationFlags) tableArgs() string {
	var args strings.Builder
	add := func(flag string, values ...string) {
		for _, value := range values {
			args.WriteString(flag + " " + shellQuote(value) + " ")
		}
	}
	for _, entry := range w.addresses {
		name, given := cutName(entry)
		shown, ok := address.WithoutPassword(given)
		if !ok {
			shown = "ADDRESS"
		}
		add("--db", strings.TrimPrefix(name+"="+shown, "="))
	}
	add("--schema", w.schemas...)
	add("--table-prefix", w.prefixes...)
	return args.String()
}

// args returns the flags with which a suggested command finds the same tables and service. A service that is not empty
// replaces the given one.
func (w locationFlags) args(service string) string {
	if service = cmp.Or(service, string(w.service)); service != "" {
		return w.tableArgs() + "--service " + shellQuote(service) + " "
	}
	return w.tableArgs()
}

// withLocation adds locationFlags.args to the commands that a text suggests.
func (a *app) withLocation(text, service string) string {
	if !suggestedCommand.MatchString(text) {
		return text
	}
	return withArgs(text, a.where.args(service))
}

// otherTablesError is an error whose commands are meant for other tables than those of the global flags.
type otherTablesError struct {
	error

	args string // see locationFlags.args
}

func (e otherTablesError) Unwrap() error { return e.error }

func withArgs(text, args string) string {
	return suggestedCommand.ReplaceAllStringFunc(text, func(start string) string { return start + args })
}

// hintf prints a line of the result that suggests a command.
func (a *app) hintf(format string, args ...any) {
	a.linef("%s", a.withLocation(fmt.Sprintf(format, args...), ""))
}
