// Package cli holds the argument parsing that the subcommands share.
package cli

import (
	"flag"
	"fmt"
)

// Parse parses flags and rejects other arguments.
func Parse(flags *flag.FlagSet, args []string) error {
	if err := flags.Parse(args); err != nil {
		return err
	}
	if flags.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q; -h lists the flags", flags.Arg(0))
	}
	return nil
}
