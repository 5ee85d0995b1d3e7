package main

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
)

// skipVariable names a file to which tests add a line if this machine cannot run them.
const skipVariable = "GOCAP_SKIP_LOG"

// skipLog is that file of this run.
type skipLog struct {
	path    string
	callers string // that of a test.sh which has started this one; may be empty
}

// newSkipLog also sets skipVariable.
func newSkipLog() (skipLog, error) {
	f, err := os.CreateTemp("", "gocap-skips")
	if err != nil {
		return skipLog{}, err
	}
	l := skipLog{path: f.Name(), callers: os.Getenv(skipVariable)}
	return l, errors.Join(f.Close(), os.Setenv(skipVariable, l.path))
}

func (l skipLog) remove() { _ = os.Remove(l.path) }

func (l skipLog) add(reasons ...string) error {
	f, err := os.OpenFile(l.path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.WriteString(strings.Join(reasons, "\n") + "\n")
	return errors.Join(err, f.Close())
}

func (l skipLog) reasons() []string {
	data, _ := os.ReadFile(l.path) // without the file, nothing is known
	return strings.FieldsFunc(string(data), func(r rune) bool { return r == '\n' })
}

// report lists what this machine could not run, and passes that on to the caller's log.
func (l skipLog) report() {
	reasons := l.reasons()
	if len(reasons) == 0 {
		return
	}
	counts := map[string]int{}
	for _, reason := range reasons {
		counts[reason]++
	}
	fmt.Println("test.sh: skipped on this machine (number of tests, reason and remedy):")
	for _, reason := range slices.Sorted(maps.Keys(counts)) {
		fmt.Printf("%7d %s\n", counts[reason], reason)
	}
	if l.callers != "" {
		_ = skipLog{path: l.callers}.add(reasons...) // they have been printed
	}
}
