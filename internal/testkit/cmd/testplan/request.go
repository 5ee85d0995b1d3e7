package main

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// request is what the arguments of test.sh ask for.
type request struct {
	full, backends, onlyPulsar, race, listParts bool
	// selected means that a package or a flag narrows the tests.
	selected bool
	// resumes means that the parts which have passed on this commit are left out.
	resumes  bool
	servers  string // -main, -current or empty
	parts    []string
	packages []string // paths and patterns from the root
	flags    []string // for go test
}

var selectingFlag = regexp.MustCompile(`^(-(run|skip)(=|$)|--?short|--(run|skip)|-test\.(run|skip))`)

// parse reads the arguments. full is the default of -full.
func parse(args []string, full bool) (r request, err error) {
	r.full = full
	for len(args) > 0 {
		arg := args[0]
		args = args[1:]
		switch {
		case arg == "-full":
			r.full = true
		case arg == "-part":
			if args, err = r.takeParts(args); err != nil {
				return r, err
			}
		case arg == "-parts":
			r.listParts = true
			return r, nil
		case arg == "-pulsar":
			r.full = true
			r.onlyPulsar = true
			r.selected = true
			r.packages = append(r.packages, "./transport/pulsar")
		case arg == "-backends":
			r.backends = true
		case arg == "-current", arg == "-main":
			r.servers = arg
		case arg == "-race":
			r.race = true
		case arg == "./...":
			r.packages = append(r.packages, arg)
		case arg == ".", strings.HasPrefix(arg, "./"):
			r.packages = append(r.packages, arg)
			r.selected = true
		default:
			r.flags = append(r.flags, arg)
			r.selected = r.selected || selectingFlag.MatchString(arg)
		}
	}
	selectsOthers := r.selected || r.backends || r.servers != ""
	switch {
	case len(r.parts) > 0 && selectsOthers: // a second -run or -skip would replace the part's own
		return r, errors.New("a part selects its own tests and servers; to select others, with packages or flags such as -run or -current, use -full instead of -part")
	case len(r.parts) == 0 && r.full && !selectsOthers:
		r.parts = partNames()
		r.resumes = true
	}
	return r, nil
}

func (r *request) takeParts(args []string) (rest []string, _ error) {
	names := strings.Join(partNames(), " ")
	if len(args) == 0 || strings.HasPrefix(args[0], "-") {
		return nil, fmt.Errorf("-part needs one or more of these names: %s", names)
	}
	for ; len(args) > 0 && !strings.HasPrefix(args[0], "-"); args = args[1:] {
		if partNamed(args[0]).name == "" {
			return nil, fmt.Errorf("there is no part %s; the parts are: %s", args[0], names)
		}
		r.parts = append(r.parts, args[0])
	}
	return args, nil
}
