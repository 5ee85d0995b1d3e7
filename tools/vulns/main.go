// Command vulns looks for known vulnerabilities that our code calls. It needs no
// service: the database comes as a module, as everything else does.
//
// It fails if a vulnerable function of another module is called. Vulnerabilities in the
// standard library are only listed, because whoever builds chooses the Go version. The exit
// status is 3 if the check could not run.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// unchecked is the exit status when nothing is known.
const unchecked = 3

func main() {
	dir := flag.String("module", ".", "the folder of the module to check, relative to the repository's root")
	flag.Parse()
	called, err := look(*dir)
	if err != nil {
		fmt.Println("NOT CHECKED for vulnerabilities:", err)
		os.Exit(unchecked)
	}
	bad := 0
	for _, c := range called {
		if c.module == "stdlib" {
			fmt.Printf("in the standard library, which whoever builds chooses: %s\n", c)
			continue
		}
		bad++
		fmt.Printf("FAILED: %s\n", c)
	}
	fmt.Printf("%d vulnerabilities in the standard library, %d called in modules\n", len(called)-bad, bad)
	if bad > 0 {
		os.Exit(1)
	}
}

// A call is a vulnerability that our code reaches. After a scan of packages, function is only the package.
type call struct{ id, module, version, fixed, function string }

func (c call) String() string {
	fixed := "not fixed yet"
	if c.fixed != "" {
		fixed = "fixed in " + c.fixed
	}
	return fmt.Sprintf("%s: %s of %s %s, %s", c.id, c.function, c.module, c.version, fixed)
}

// look checks the module in dir, which is relative to the repository's root. Building the call
// graph takes most of the time, so it is built only if a vulnerable package of a module is imported.
func look(dir string) ([]call, error) {
	db, err := database()
	if err != nil {
		return nil, err
	}
	imported, err := scan(dir, db, packageLevel)
	if err != nil || !slices.ContainsFunc(imported, func(c call) bool { return c.module != "stdlib" }) {
		return imported, err
	}
	return scan(dir, db, symbolLevel)
}

// A level is a value of govulncheck's flag -scan.
type level string

const (
	packageLevel level = "package"
	symbolLevel  level = "symbol"
)

func scan(dir, db string, l level) ([]call, error) {
	found, err := output("..", "go", "tool", "-modfile=tools/go.mod", "govulncheck", "-C", dir, "-scan", string(l),
		"-format", "json", "-db", "file://"+filepath.ToSlash(db), "./...")
	if err != nil {
		return nil, err
	}
	return calls(found, l)
}

// database makes one, once for each version of the module.
func database() (string, error) {
	out, err := output(".", "go", "mod", "download", "-json", "golang.org/x/vulndb")
	if err != nil {
		return "", err
	}
	var module struct{ Dir, Version string }
	if err := json.Unmarshal(out, &module); err != nil {
		return "", err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	db := filepath.Join(cache, "gocap-vulndb", module.Version)
	if _, err := os.Stat(filepath.Join(db, "index", "db.json")); err == nil {
		return db, nil
	}
	if err := os.MkdirAll(filepath.Dir(db), 0o750); err != nil {
		return "", err
	}
	made, err := os.MkdirTemp(filepath.Dir(db), "made-")
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(made) //nolint:errcheck // what is left of a failure
	if _, err := output(".", "go", "tool", "indexdb", "-vulns", filepath.Join(module.Dir, "data", "osv"), "-out", made); err != nil {
		return "", err
	}
	if err := os.Rename(made, db); err != nil && !errors.Is(err, os.ErrExist) {
		return "", err
	}
	return db, nil
}

func output(dir, name string, args ...string) ([]byte, error) {
	var stdout, stderr bytes.Buffer
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.Stdout = &stdout
	cmd.Stderr = &stderr
	if err := cmd.Run(); err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, bytes.TrimSpace(stderr.Bytes()))
	}
	return stdout.Bytes(), nil
}

// calls reads the messages of govulncheck,
// https://pkg.go.dev/golang.org/x/vuln/internal/govulncheck.
func calls(text []byte, l level) ([]call, error) {
	var all []call
	modules := 0
	for d := json.NewDecoder(bytes.NewReader(text)); ; {
		var m struct {
			SBOM    *struct{ Modules []struct{ Path string } }
			Finding *struct {
				OSV          string
				FixedVersion string `json:"fixed_version"`
				Trace        []struct{ Module, Version, Package, Function, Receiver string }
			}
		}
		err := d.Decode(&m)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
		if m.SBOM != nil {
			modules += len(m.SBOM.Modules)
		}
		f := m.Finding
		if f == nil || len(f.Trace) == 0 || f.Trace[0].Package == "" || l == symbolLevel && f.Trace[0].Function == "" {
			continue // it is there, and not called
		}
		at := f.Trace[0]
		all = append(all, call{f.OSV, at.Module, at.Version, f.FixedVersion, strings.Trim(at.Package+"."+at.Receiver+"."+at.Function, ".")})
	}
	if modules == 0 {
		return nil, errors.New("govulncheck has looked at no module")
	}
	slices.SortFunc(all, func(a, b call) int { return strings.Compare(a.id+a.function, b.id+b.function) })
	return slices.CompactFunc(all, func(a, b call) bool { return a.id == b.id }), nil
}
