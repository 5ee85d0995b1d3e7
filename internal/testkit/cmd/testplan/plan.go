package main

import (
	"context"
	"slices"
	"strings"
)

// command is usually one of go test.
type command struct {
	Dir  string
	Env  []string
	Args []string
}

// plan is one run of tests on one set of servers.
type plan struct {
	commands []command
	env      []string
	// servers has the arguments of cmd/services. It is nil if the tests need no server.
	servers []string
	// mainPackages is set for a plain run, which builds cmd/services without the other servers.
	mainPackages []string
	compileFirst bool // those packages, while the servers start
	summarize    bool // the output, with a line for each package
}

// machine is what a plan depends on besides the arguments.
type machine struct {
	lookupEnv func(name string) (string, bool)
	hasCgo    bool
}

func (m machine) getenv(name, otherwise string) string {
	if value, _ := m.lookupEnv(name); value != "" {
		return value
	}
	return otherwise
}

// planner collects the commands of a plan.
type planner struct {
	plan

	source checkout
	req    request
	part   part // zero unless the request is for one

	goTest   []string // the start of each command
	detector []string // the flags for the race detector
	skip     string
	// unraced matches the tests that get a command without the race detector. It is empty if no test does.
	unraced string
}

// newPlan returns that of a request for at most one part.
func newPlan(ctx context.Context, source checkout, m machine, r request) (plan, error) {
	p := &planner{source: source, req: r}
	if len(r.parts) > 0 {
		p.choosePart(partNamed(r.parts[0]))
	}
	s, err := source.selectPackages(ctx, p.req, p.part)
	if err != nil {
		return plan{}, err
	}
	p.chooseServers(s)
	if p.summarize = (r.backends || r.isPlain()) && len(r.flags) == 0; p.summarize {
		p.req.flags = []string{"-v"}
	}
	p.chooseFlags(m)
	if p.part.name == partBus && p.unraced != "" {
		p.addBus(s[rootModule])
	} else {
		p.addPackages(p.skip, s[rootModule]...)
	}
	p.addPackages(p.skip, s[pulsarModule]...)
	p.addFrameworks(s[frameworksModule])
	p.addIntegration(m, s[integrationModule])
	if p.req.full && !r.selected && p.part.name == "" && r.servers != "-current" {
		p.commands = append(p.commands, command{Dir: ".", Args: append([]string{"./test.sh", "-part", partTimed}, p.req.flags...)})
	}
	return p.plan, nil
}

func (p *planner) choosePart(chosen part) {
	p.part = chosen
	p.req.full = chosen.name != partCurrent
	switch chosen.name {
	case partCurrent:
		p.req.servers = "-current"
	case partPulsar:
		p.env = append(p.env, "GOCAP_TAGS=pulsar")
	}
}

func (p *planner) chooseServers(s selection) {
	if p.req.isPlain() {
		p.mainPackages = s[rootModule]
		p.req.servers = "-main"
	}
	if !slices.Contains(p.req.flags, "-short") && p.part.name != partBus {
		p.servers = append([]string{}, strings.Fields(p.req.servers)...)
		p.compileFirst = p.mainPackages != nil && !p.req.race
	}
}

func (p *planner) chooseFlags(m machine) {
	// Tests mostly wait for servers, so more run at once than there are cores. Leaving
	// out debug information and vet, which CI runs separately, speeds up the build.
	p.goTest = []string{"go", "test", "-shuffle=on", "-vet=off", "-ldflags=-s -w", "-timeout=18m", "-parallel=4"}
	p.detector = []string{"-race=false"}
	p.skip = "^TestTimed"
	p.env = append(p.env, "GOGC="+m.getenv("GOGC", "200")) // the heaps of most tests are small, so the default collects very often
	if p.req.full {
		p.goTest = append(p.goTest, "-timeout=60m") // enough for all of integration/brokers, or for every upgrade scenario
		// Its binaries are too large to keep, and linking is a small part of its time.
		p.env = append(p.env, "GOCAP_FULL=1", "GOCAP_LINK_CACHE=")
	} else {
		p.env = append(p.env, "GOCAP_FULL=")
	}
	if p.part.name == partTimed || m.getenv("GOCAP_TIMED", "") == "1" {
		p.skip = "^$"
	}
	switch {
	case p.part.name == partTimed: // these measure real time, so they run one by one and without the race detector
		p.env = append(p.env, "GOCAP_TIMED=1")
		p.goTest = append(p.goTest, "-p=1", "-parallel=1", "-run=^TestTimed")
	case p.req.race || p.req.full && m.hasCgo:
		if !p.req.race && p.part.name != "" {
			p.unraced = strings.Join(slices.Concat(p.part.unraced, []string{scaledTests}), "|")
		}
		// These two packages are transpiled C, which the race detector slows 3 to 10 times.
		p.detector = []string{"-race", "-gcflags=modernc.org/sqlite/lib=-race=false", "-gcflags=modernc.org/libc=-race=false"}
		p.env = append(p.env, "GORACE="+m.getenv("GORACE", "atexit_sleep_ms=0")) // by default, every test binary waits a second
	}
}

// add adds a command for packages of one module, unless there are none.
func (p *planner) add(env, flags, packages []string) {
	if len(packages) == 0 {
		return
	}
	c := command{Dir: moduleOf(packages[0]), Env: env, Args: slices.Concat(p.goTest, flags)}
	for _, pkg := range packages {
		if c.Dir != rootModule {
			pkg = "." + strings.TrimPrefix(pkg, "./"+c.Dir)
		}
		c.Args = append(c.Args, pkg)
	}
	c.Args = append(c.Args, p.req.flags...)
	p.commands = append(p.commands, c)
}

func (p *planner) raced(flags ...string) []string { return slices.Concat(p.detector, flags) }

func (p *planner) addSmall(tests string, packages ...string) {
	p.add([]string{"GOCAP_SMALL=1"}, p.raced("-run=^("+tests+")$"), packages)
}

// addPackages adds the commands that run all tests of the packages except those that match skip.
func (p *planner) addPackages(skip string, packages ...string) {
	where := func(keep func(pkg string) bool) []string {
		return slices.DeleteFunc(slices.Clone(packages), func(pkg string) bool { return !keep(pkg) })
	}
	if p.unraced != "" {
		p.add(nil, []string{"-skip=" + skip}, where(isUnraced))
		packages = where(func(pkg string) bool { return !isUnraced(pkg) })
		if some := where(func(pkg string) bool { return p.source.hasTest(pkg, p.unraced) }); len(some) > 0 {
			p.add(nil, []string{"-run=^(" + p.unraced + ")$", "-skip=" + skip}, some)
			skip = "^(" + p.unraced + ")$|" + skip
		}
		p.addSmall(scaledTests, where(func(pkg string) bool { return p.source.hasTest(pkg, scaledTests) })...)
	}
	p.add(nil, p.raced("-skip="+skip), packages)
}

// addBus runs the part bus at full size without the race detector. ".ci/run race" runs its short
// tests with the race detector, so only the others run again with it, on small workloads.
func (p *planner) addBus(packages []string) {
	p.add(nil, []string{"-skip=" + p.skip}, packages)
	for _, pkg := range packages {
		if tests := p.source.longTests(pkg); tests != "" {
			p.addSmall(tests, pkg)
		}
	}
}

// addFrameworks uses the race detector only on request, because it needs a second build of five frameworks.
func (p *planner) addFrameworks(packages []string) {
	flags := []string{"-tags=nomsgpack"} // it leaves out gin's largest dependency
	if p.req.race {
		flags = p.raced(flags...)
	}
	p.add(nil, flags, packages)
}

// addIntegration gives three packages a command of their own. Torture has leases of 2 s, which expire if another
// package takes the cores, and a part may have only a share of integration/brokers. Beside other packages, MongoDB needs
// ten times as long to store the backlogs of the cost tests.
func (p *planner) addIntegration(m machine, packages []string) {
	if p.req.full {
		tags, given := m.lookupEnv("GOCAP_TAGS") // if it is set and empty, the tests leave out Pulsar
		if !given || p.part.name == partPulsar {
			tags = "pulsar"
		}
		p.goTest = append(p.goTest, "-tags="+tags)
	}
	var together, cost, last []string
	for _, pkg := range packages {
		switch {
		case pkg == brokersPackage && p.part.brokerTests != "":
			p.add(nil, p.raced("-run="+p.part.brokerTests), []string{pkg})
		case pkg == brokersPackage && p.part.name == partBrokers:
			p.addPackages(p.skip+"|"+pulsarTests+"|"+rocketmqTests, pkg)
		case pkg == costPackage:
			cost = []string{pkg}
		case pkg == torturePackage:
			last = []string{pkg}
		default:
			together = append(together, pkg)
		}
	}
	p.addPackages(p.skip, together...)
	p.add(nil, []string{"-timeout=40m"}, cost)
	p.addPackages(p.skip, last...)
	if p.req.onlyPulsar {
		p.add(nil, p.raced("-p=1", "-run="+pulsarTestsOfAllPackages), []string{brokersPackage, torturePackage, "./integration/upgrade"})
	}
}
