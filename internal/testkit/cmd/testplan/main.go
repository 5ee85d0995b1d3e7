// Command testplan is the program behind test.sh, whose first lines describe the arguments. It turns them into commands
// of go test, and runs those with the servers of cmd/services. parts.go has the table of the full tier.
//
// It runs in the root of the repository, and imports only the standard library, so that it builds at once.
// "testplan -names" prints the names of the parts.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
)

const exitInterrupted = 130

// errFailed means that a test has failed, and its output says why.
var errFailed = errors.New("FAILED; see the output above")

func main() { os.Exit(exitCode(os.Args[1:])) }

func exitCode(args []string) int {
	// A terminal sends Ctrl-C to the running command too, which then ends by itself.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var err error
	switch {
	case len(args) == 1 && args[0] == "-names":
		fmt.Println(strings.Join(partNames(), " "))
	case len(args) == 2 && args[0] == executeFlag:
		err = executeEncoded(ctx, args[1])
	default:
		err = run(ctx, args)
	}
	switch {
	case ctx.Err() != nil:
		return exitInterrupted
	case err == nil:
		return 0
	case !errors.Is(err, errFailed):
		fmt.Fprintln(os.Stderr, "test.sh:", err)
	}
	return 1
}

func run(ctx context.Context, args []string) error {
	r, err := parse(args, os.Getenv("GOCAP_FULL") == "1")
	if err != nil {
		return err
	}
	if r.listParts {
		return listParts(ctx)
	}
	skips, err := newSkipLog()
	if err != nil {
		return err
	}
	defer skips.remove()
	if len(r.parts) > 1 {
		defer skips.report()
		return runParts(ctx, r, skips)
	}
	hasCgo, err := provideCCompiler(ctx, skips)
	if err != nil {
		return err
	}
	m := machine{lookupEnv: os.LookupEnv, hasCgo: hasCgo}
	p, err := newPlan(ctx, ".", m, r)
	if err != nil {
		return err
	}
	record := openPassRecord(ctx, ".", r)
	err = p.run(ctx, m)
	skips.report()
	if len(r.parts) == 1 && err == nil && len(skips.reasons()) == 0 {
		err = record.add(ctx, r.parts[0])
	}
	switch {
	case ctx.Err() != nil:
		fmt.Println("test.sh: interrupted")
		return ctx.Err()
	case err == nil:
		fmt.Println("test.sh: passed")
	case errors.Is(err, errFailed):
		fmt.Println("test.sh:", errFailed)
	}
	if p.mainPackages != nil {
		fmt.Println("test.sh: for the other databases and brokers, run ./test.sh -backends")
	}
	return err
}

func listParts(ctx context.Context) error {
	for _, p := range allParts() {
		packages, err := checkout(".").packagesOf(ctx, p)
		if err != nil {
			return err
		}
		fmt.Printf("%s: %s\n", p.name, strings.Join(packages, " "))
	}
	return nil
}
