package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// selection has the packages and patterns of each module, as paths from the root.
type selection map[string][]string

func (s selection) add(packages ...string) {
	for _, pkg := range packages {
		pkg = strings.TrimSuffix(pkg, "/")
		switch module := moduleOf(pkg); {
		case pkg == "./...":
			s[rootModule] = append(s[rootModule], pkg)
			s.add(everything(integrationModule))
		case module == pulsarModule:
			s[module] = []string{everything(module)}
		case pkg == "./"+frameworksModule:
			s[module] = append(s[module], everything(module))
		default:
			s[module] = append(s[module], pkg)
		}
	}
}

// isAll reports whether the selection of a module is the pattern for all its packages.
func (s selection) isAll(module string) bool {
	return slices.Equal(s[module], []string{everything(module)})
}

func everything(module string) string {
	if module == rootModule {
		return "./..."
	}
	return "./" + module + "/..."
}

func moduleOf(pkg string) string {
	for _, module := range []string{pulsarModule, integrationModule, frameworksModule} {
		if matches(everything(module), pkg) {
			return module
		}
	}
	return rootModule
}

// isPlain reports whether the request is for the main packages, as is one without arguments.
func (r request) isPlain() bool {
	return len(r.parts) == 0 && len(r.packages) == 0 && !r.selected && !r.backends && !r.full && r.servers != "-current"
}

// selectPackages returns the packages of a request for at most one part.
func (c checkout) selectPackages(ctx context.Context, r request, p part) (selection, error) {
	s := selection{}
	if p.name == "" {
		s.add(r.packages...)
	}
	if r.servers == "-current" && len(s[rootModule])+len(s[integrationModule])+len(s[frameworksModule]) == 0 {
		p = partNamed(partCurrent)
	}
	if p.name != "" {
		packages, err := c.packagesOf(ctx, p)
		if err != nil {
			return nil, err
		}
		if len(packages) == 0 {
			return nil, fmt.Errorf("found no package of the part %s", p.name)
		}
		s.add(packages...)
	}
	if r.backends || r.isPlain() {
		root, err := c.packages(ctx, rootModule)
		if err != nil {
			return nil, err
		}
		root = slices.DeleteFunc(root, func(pkg string) bool { return backendPackages.MatchString(pkg) != r.backends })
		s.add(waitingFirst(root)...)
	}
	if r.backends {
		s.add(everything(integrationModule))
	}
	if len(s) == 0 {
		s.add("./...")
	}
	if r.full && s.isAll(rootModule) { // the Pulsar client takes minutes to build, so only the full tier links it
		s.add(everything(pulsarModule))
	}
	var err error
	if s.isAll(integrationModule) { // some of them need a command of their own
		s[integrationModule], err = c.packages(ctx, integrationModule)
	}
	return s, err
}

// waitingFirst puts the suites first that mostly wait for PostgreSQL or RabbitMQ. go test starts packages in the order
// of its arguments, so those waits then overlap the work of the others.
func waitingFirst(packages []string) []string {
	waits := func(pkg string) bool { return pkg == "./storage/postgres" || pkg == "./transport/rabbitmq" }
	first := slices.DeleteFunc(slices.Clone(packages), func(pkg string) bool { return !waits(pkg) })
	return append(first, slices.DeleteFunc(slices.Clone(packages), waits)...)
}
