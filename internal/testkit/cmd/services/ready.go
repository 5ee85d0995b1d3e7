package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

var errUnavailable = errors.New("unavailable")

// A readier makes servers ready and keeps those that it has started.
type readier struct {
	machine machine

	mu      sync.Mutex
	started []server
	keep    []string // settings that find what was started again
}

// ready returns the environment in which tests find all servers.
func (r *readier) ready(ctx context.Context) ([]string, error) {
	kinds := r.machine.kinds()
	if err := r.provide(ctx, kinds); err != nil {
		return nil, err
	}
	// At the same time: RabbitMQ and Kafka take seconds to start.
	var wg sync.WaitGroup
	env, errs := make([][]string, len(kinds)), make([]error, len(kinds))
	for i, k := range kinds {
		wg.Go(func() { env[i], errs[i] = r.environment(ctx, k) })
	}
	wg.Wait()
	var all, missing []string
	for i, e := range env {
		all = append(all, e...)
		if errors.Is(errs[i], errUnavailable) && !r.machine.inCI() {
			logf("%v", errs[i])
			missing = append(missing, kinds[i].Name)
			errs[i] = nil
		}
	}
	return append(all, testenv.MissingVariable+"="+strings.Join(missing, ",")), errors.Join(errs...)
}

// provide sees to it that each server can be run on this machine. That some
// server answers is not enough, for tests run servers of their own beside it.
func (r *readier) provide(ctx context.Context, kinds []testenv.Kind) error {
	missing := make(map[string]error)
	var packages []string
	for _, k := range kinds {
		if _, err := r.machine.installed(k); err != nil {
			if r.machine.getenv(k.BinFolder) != "" {
				return err // the user means these programs and no others
			}
			if k.Conda == "" {
				missing[k.Name] = err
				packages = append(packages, k.Package)
			} else if conda := r.machine.conda(ctx, k); conda != nil {
				logf("%s cannot be installed from conda-forge: %v", k.Name, conda)
				missing[k.Name] = err
			}
		}
	}
	if len(missing) == 0 {
		return nil
	}
	docker := r.machine.compose()
	if docker == nil {
		return nil
	}
	var debian error
	if len(packages) > 0 {
		if debian = r.machine.install(ctx, packages); debian != nil {
			debian = fmt.Errorf("%w\non Debian or Ubuntu: sudo apt-get install %s", debian, strings.Join(packages, " "))
		}
	}
	var still []error
	for _, k := range kinds {
		if _, err := r.machine.installed(k); err != nil {
			still = append(still, missing[k.Name])
		}
	}
	if len(still) == 0 || !r.machine.inCI() {
		return nil // the tests that need missing programs are skipped
	}
	return fmt.Errorf("servers that tests need are missing\n%w", errors.Join(append(still,
		also("containers instead", docker),
		also("packages", debian),
		errors.New("install the servers (micromamba provides those that Debian lacks), or Docker with compose"))...))
}

func also(what string, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s: %w", what, err)
}

// environment returns the settings for one server, which it starts if need be.
func (r *readier) environment(ctx context.Context, k testenv.Kind) ([]string, error) {
	var env []string
	folder, missing := r.machine.installed(k)
	if missing == nil {
		env = append(env, k.BinFolder+"="+folder)
	}
	if k.Variable == "" {
		return env, nil
	}
	if address := r.machine.getenv(k.Variable); address != "" {
		if err := r.machine.probe(ctx, k, address); err != nil {
			return nil, fmt.Errorf("%s at the address in %s: %w", k.Name, k.Variable, err)
		}
		r.noteForeign(k)
		return env, nil
	}
	unusable := r.machine.probe(ctx, k, k.Default)
	if unusable == nil && !r.machine.prefersOwn() {
		r.noteForeign(k)
		return append(env, k.Variable+"="+k.Default), nil
	}
	address, err := r.start(ctx, k, missing)
	if err != nil && unusable == nil {
		r.noteForeign(k)
		return append(env, k.Variable+"="+k.Default), nil
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s is %w; at the usual address: %w", k.Name, errUnavailable, unusable), err)
	}
	return append(env, k.Variable+"="+address), nil
}

// noteForeign warns that a server may not have the durability that was asked for.
func (r *readier) noteForeign(k testenv.Kind) {
	if r.machine.durable {
		logf("%s: using a server that is already running, whose durability settings are not checked", k.Name)
	}
}

// start runs the installed programs, or a container where there are none or they
// do not work.
func (r *readier) start(ctx context.Context, k testenv.Kind, missing error) (string, error) {
	problem := missing
	if missing == nil {
		var address string
		if address, problem = r.launch(ctx, k, r.machine.own); problem == nil {
			return address, nil
		}
	}
	if err := r.machine.compose(); err != nil {
		return "", errors.Join(problem, also("a container instead", err))
	}
	address, err := r.launch(ctx, k, r.machine.container)
	if err != nil {
		return "", errors.Join(problem, err)
	}
	return address, nil
}

func (r *readier) launch(ctx context.Context, k testenv.Kind, how func(testenv.Kind) (server, error)) (string, error) {
	s, err := how(k)
	if err != nil {
		return "", err
	}
	r.mu.Lock()
	r.started = append(r.started, s)
	r.mu.Unlock()
	if err := s.Start(ctx); err != nil {
		return "", err
	}
	logf("%s: started at %s", k.Name, s.Address())
	r.mu.Lock()
	defer r.mu.Unlock()
	r.keep = append(r.keep, fmt.Sprintf("export %s='%s'    # ends with: %s", k.Variable, s.Address(), s.Hint()))
	return s.Address(), nil
}

// close ends what was started, unless it is to stay.
func (r *readier) close() error {
	if r.machine.keep() {
		for _, line := range r.keep {
			logf("still running: %s", line)
		}
		return nil
	}
	var wg sync.WaitGroup
	errs := make([]error, len(r.started))
	for i, s := range r.started {
		wg.Go(func() { errs[i] = s.Remove() })
	}
	wg.Wait()
	return errors.Join(errs...)
}
