package main

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

// A machine is what there is to work with. Tests put other machines together.
type machine struct {
	durable   bool
	current   bool // see startCurrent
	onlyMain  bool // see kinds
	getenv    func(name string) string
	probe     func(ctx context.Context, k testenv.Kind, address string) error
	installed func(k testenv.Kind) (folder string, missing error)
	compose   func() error // nil: docker compose works
	install   func(ctx context.Context, packages []string) error
	conda     func(ctx context.Context, k testenv.Kind) error
	own       func(k testenv.Kind) (server, error)
	container func(k testenv.Kind) (server, error)
}

// A server is one that we start.
type server interface {
	Start(ctx context.Context) error
	Remove() error
	Address() string
	Hint() string
}

// kinds returns the servers to provide.
func (m machine) kinds() []testenv.Kind {
	return slices.DeleteFunc(testenv.Kinds(), func(k testenv.Kind) bool {
		return m.onlyMain && k.Name != "PostgreSQL" && k.Name != "PgBouncer" && k.Name != "RabbitMQ"
	})
}

func (m machine) keep() bool { return m.getenv("GOCAP_KEEP_SERVICES") == "1" }

func (m machine) inCI() bool { return m.getenv("CI") != "" }

// prefersOwn: a server that need not survive a crash is faster than one that
// answers already.
func (m machine) prefersOwn() bool { return m.getenv("GOCAP_OWN_SERVICES") == "1" }

// startLimit allows for a busy machine, and for a container's image to be pulled.
const startLimit = 10 * time.Minute

// thisMachine starts servers with production durability if durable is set.
func thisMachine(durable bool) machine {
	settings := func(k testenv.Kind) testenv.Kind { return k }
	if durable {
		settings = testenv.Kind.Production
	}
	m := machine{
		durable: durable,
		getenv:  os.Getenv,
		probe: func(ctx context.Context, k testenv.Kind, address string) error {
			return k.Probe(ctx, address)
		},
		installed: testenv.Kind.Binaries,
		compose:   testenv.ComposeAnswers,
		install:   installDebian,
		conda:     func(ctx context.Context, k testenv.Kind) error { return k.InstallConda(ctx) },
	}
	m.own = func(k testenv.Kind) (server, error) { return ownServer(settings(k), m.keep()) }
	m.container = func(k testenv.Kind) (server, error) {
		s, err := settings(k).Container()
		return timed{Server: s}, err
	}
	return m
}

// ownServer has its data in a temporary folder.
func ownServer(k testenv.Kind, keep bool) (server, error) {
	dir, err := os.MkdirTemp("", "gocap-"+strings.ToLower(k.Name)+"-")
	if err != nil {
		return nil, err
	}
	s, err := k.Installed(dir, !keep)
	if err != nil {
		_ = os.RemoveAll(dir) // the error above says more
		return nil, err
	}
	return timed{Server: s, dir: dir}, nil
}

// A timed server has a time to start in, and maybe a folder of its own.
type timed struct {
	*testenv.Server

	dir string
}

func (t timed) Start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startLimit)
	defer cancel()
	return t.Server.Start(ctx)
}

func (t timed) Address() string { return t.DSN }

func (t timed) Remove() error {
	err := t.Server.Remove()
	if t.dir == "" || err != nil {
		return err
	}
	return os.RemoveAll(t.dir)
}
