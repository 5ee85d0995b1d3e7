package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"time"
)

// executeFlag makes this program execute the batch in its next argument. That is how it runs inside cmd/services.
const executeFlag = "-execute"

type batch struct {
	Commands []command
	// AfterInput delays the commands until the standard input has ended.
	AfterInput bool
}

// newCmd returns a command that shares this program's streams. Ctrl-C does not kill it, so that it can clean up.
func newCmd(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(context.WithoutCancel(ctx), args[0], args[1:]...) //nolint:gosec // what the caller has asked for
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	return cmd
}

// failure returns errFailed for a command that has run and failed, and has printed why.
func failure(err error) error {
	if _, exited := errors.AsType[*exec.ExitError](err); exited {
		return errFailed
	}
	return err
}

// executeEncoded runs the commands of a batch. A failure does not stop the next one, but Ctrl-C does.
func executeEncoded(ctx context.Context, encoded string) (result error) {
	var b batch
	if err := json.Unmarshal([]byte(encoded), &b); err != nil {
		return err
	}
	if b.AfterInput {
		if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
			return err
		}
	}
	for _, c := range b.Commands {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		cmd := newCmd(ctx, c.Args...)
		cmd.Dir = c.Dir
		cmd.Env = append(cmd.Environ(), c.Env...)
		result = errors.Join(result, failure(cmd.Run()))
	}
	return result
}

func (p plan) run(ctx context.Context, m machine) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	encoded, err := json.Marshal(batch{Commands: p.commands, AfterInput: p.compileFirst})
	if err != nil {
		return err
	}
	cgo := "CGO_ENABLED=0"
	if m.hasCgo {
		cgo = "CGO_ENABLED=1"
	}
	ownServers := "GOCAP_OWN_SERVICES=" + m.getenv("GOCAP_OWN_SERVICES", "1") // throwaway servers need not wait for the disk
	env := slices.Concat(os.Environ(), p.env, []string{cgo, ownServers})
	services, err := p.buildServices(ctx, env)
	if err != nil {
		return err
	}
	cmd := newCmd(ctx, slices.Concat(services, []string{self, executeFlag, string(encoded)})...)
	cmd.Env = env
	if p.compileFirst {
		// go test reports any error of the compiler again.
		compile := exec.CommandContext(ctx, "go", append([]string{"list", "-e", "-export", "-test", "-f", `{{""}}`}, p.mainPackages...)...) //nolint:gosec // our packages
		compile.Env = env
		if cmd.Stdin, err = compile.StdoutPipe(); err != nil {
			return err
		}
		if err := compile.Start(); err != nil {
			return err
		}
		defer func() { _ = compile.Wait() }()
	}
	if p.summarize {
		summary := newProgress(os.Stdout, len(p.mainPackages))
		defer summary.finish()
		cmd.Stdout = summary
		cmd.WaitDelay = time.Second // a server that is kept may have the output open
	}
	if err := cmd.Run(); !errors.Is(err, exec.ErrWaitDelay) {
		return failure(err)
	}
	return nil
}

// buildServices returns the start of a command that runs its rest with the servers, or nil if the tests need none.
func (p plan) buildServices(ctx context.Context, env []string) ([]string, error) {
	if p.servers == nil {
		return nil, nil
	}
	fmt.Println("test.sh: building, and starting the servers; with empty caches, the first results take a few minutes")
	program := "bin/services"
	args := []string{"go", "build"}
	if p.mainPackages != nil {
		program = "bin/main-services"
		args = append(args, "-tags=mainservers")
	}
	build := newCmd(ctx, append(args, "-o", program, "./internal/testkit/cmd/services")...)
	build.Env = env
	return append([]string{program}, p.servers...), failure(build.Run())
}

// runParts runs parts one after another, each on new servers, and reports their durations.
func runParts(ctx context.Context, r request, skips skipLog) (failed error) {
	var summary strings.Builder
	record := openPassRecord(ctx, ".", r)
	for _, name := range r.parts {
		if r.resumes && record.has(name) {
			fmt.Fprintf(&summary, "%-21s  passed earlier on this commit; delete %s to repeat it\n", name, passFile)
			continue
		}
		fmt.Printf("\n=== part %s\n", name)
		begun := time.Now()
		result, err := runPart(ctx, r, name, skips)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		failed = errors.Join(failed, err)
		fmt.Fprintf(&summary, "%-13s %3.0f min  %s\n", name, time.Since(begun).Minutes(), result)
	}
	fmt.Printf("\n=== parts\n%s", &summary)
	return failed
}

func runPart(ctx context.Context, r request, name string, skips skipLog) (result string, _ error) {
	if _, missing := exec.LookPath("micromamba"); name == partCurrent && missing != nil && os.Getenv("CI") == "" {
		return "skipped", skips.add("the part current gets its servers from conda-forge: install micromamba")
	}
	args := []string{"./test.sh", "-part", name}
	if r.race {
		args = append(args, "-race")
	}
	before := len(skips.reasons())
	switch err := failure(newCmd(ctx, append(args, r.flags...)...).Run()); {
	case err != nil:
		return "FAILED", err
	case len(skips.reasons()) > before:
		return "passed, but some tests were skipped", nil
	}
	return "passed", nil
}
