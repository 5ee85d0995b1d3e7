package archtest

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestOptionalDependenciesAreNotLinked follows the imports of every public package,
// including those through other modules.
func TestOptionalDependenciesAreNotLinked(t *testing.T) {
	t.Parallel()
	// The import paths, as prefixes, that only the given packages may link.
	allowed := map[string][]string{
		"go.opentelemetry.io/": {"cap/capotel"},
		"github.com/go-logr/":  {"cap/capotel"},
		"github.com/twmb/":     {"transport/kafka", "internal/testkit/cmd/", "examples/"},
		"github.com/nats-io/":  {"transport/nats", "idempotency/nats", "internal/testkit/cmd/", "examples/"},
		"github.com/redis/":    {"transport/redis", "idempotency/redis", "internal/testkit/cmd/", "examples/"},
		"github.com/aws/":      {"transport/sqs", "examples/"},
		"go.mongodb.org/":      {"storage/mongodb", "cmd/gocap", "internal/cli", "internal/testkit/cmd/", "examples/"},
		"github.com/spf13/":    {"cmd/gocap", "internal/cli"},
		module + "/dashboard":  {"cmd/gocap", "internal/cli", "examples/tenants"},
	}
	cmd := exec.CommandContext(t.Context(), "go", "list", "-f", `{{.ImportPath}} {{join .Deps " "}}`, "./...")
	cmd.Dir = moduleRoot(t)
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
	for dependency, users := range allowed {
		users = append(users, "examples/quickstart")
		if !strings.Contains(string(out), " "+dependency) {
			t.Errorf("no package links %s; is the path still right?", dependency)
		}
		for line := range strings.Lines(string(out)) {
			pkg, _, _ := strings.Cut(line, " ")
			mayLink := slices.ContainsFunc(users, func(user string) bool { return strings.HasPrefix(pkg, module+"/"+user) })
			if !mayLink && strings.Contains(line, " "+dependency) {
				t.Errorf("%s links %s", pkg, dependency)
			}
		}
	}
}
