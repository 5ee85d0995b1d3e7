package testenv

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

//go:embed pulsar.pom.xml
var pulsarPOM string

const pulsarLogging = `rootLogger.level=warn
rootLogger.appenderRef.out.ref=out
appender.out.type=Console
appender.out.name=out
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%d %p %c{1} %m %ex{2}%n
`

// A Pulsar is a standalone broker with its bookie. It is not among the Kinds that test.sh starts,
// because only the full tier uses it.
type Pulsar struct {
	*Server

	AdminAddr string // host:port of the HTTP API
}

// pulsar returns the kind for a node with the given port for HTTP.
func pulsar(adminPort int) Kind {
	java := kafka()
	k := Kind{
		Name: "Pulsar", BinFolder: java.BinFolder, Package: java.Package, programs: java.programs,
		dsn:   func(addr string) string { return "pulsar://" + addr },
		ready: func(ctx context.Context, _ string) error { return pulsarReady(ctx, loopback(adminPort)) },
	}
	k.process = func(o own) (node, error) { return pulsarProcess(k, o, adminPort) }
	return k
}

// NeedPulsar skips a test outside the full tier, or if Java or Maven is missing.
func NeedPulsar(tb testing.TB) {
	tb.Helper()
	Full(tb)
	needPrograms(tb, pulsar(0))
}

// StartPulsar runs a Pulsar node for one test. Settings are those of broker.conf.
func StartPulsar(tb testing.TB, settings ...string) Pulsar {
	tb.Helper()
	NeedPulsar(tb)
	adminPort := FreePort(tb)
	return Pulsar{startForTest(tb, pulsar(adminPort), own{settings: settings}), loopback(adminPort)}
}

// RunPulsar starts a node with its data in dir, for several tests or a benchmark. The caller must
// remove it. A production node waits for the disk, and has Java's optimizing compiler.
func RunPulsar(ctx context.Context, dir string, production bool, settings ...string) (Pulsar, error) {
	adminPort, err := freePort()
	if err != nil {
		return Pulsar{}, err
	}
	k := pulsar(adminPort)
	s, err := k.server(own{dir: dir, watch: true, settings: settings, production: production}, k.process)
	if err != nil {
		return Pulsar{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := s.Start(ctx); err != nil {
		return Pulsar{}, errors.Join(err, s.Remove())
	}
	return Pulsar{s, loopback(adminPort)}, nil
}

func pulsarProcess(k Kind, o own, adminPort int) (node, error) {
	java, javaErr := k.find("java")
	maven, err := k.find("mvn")
	if err := errors.Join(javaErr, err); err != nil {
		return nil, err
	}
	jars, err := classPath(maven, pulsarPOM)
	if err != nil {
		return nil, fmt.Errorf("get Pulsar: %w", err)
	}
	// The bookie chooses a third port, and keeps it across restarts. Of repeated settings, the last counts.
	settings := append([]string{
		"clusterName=standalone", "bindAddress=127.0.0.1", "advertisedAddress=127.0.0.1", "listeningInterface=lo", "allowLoopback=true",
		"brokerServicePort=" + strconv.Itoa(o.port), "webServicePort=" + strconv.Itoa(adminPort),
		"managedLedgerDefaultEnsembleSize=1", "managedLedgerDefaultWriteQuorum=1", "managedLedgerDefaultAckQuorum=1",
		"journalSyncData=" + strconv.FormatBool(o.production), "diskUsageThreshold=0.999", "diskUsageWarnThreshold=0.99", "loadBalancerEnabled=false",
	}, o.settings...)
	config, logging := filepath.Join(o.dir, "standalone.conf"), filepath.Join(o.dir, "log4j2.properties")
	if err := errors.Join(
		os.WriteFile(config, []byte(strings.Join(settings, "\n")), 0o600), os.WriteFile(logging, []byte(pulsarLogging), 0o600),
	); err != nil {
		return nil, err
	}
	jvm := []string{
		java, "-cp", jars, "-XX:-UsePerfData", "-Djava.io.tmpdir=" + o.dir, "-Dlog4j.configurationFile=" + logging,
		"-Djava.net.preferIPv4Stack=true", "-Dotel.sdk.disabled=true",
	}
	for _, name := range []string{"java.io", "java.nio", "sun.net", "java.util.zip"} {
		jvm = append(jvm, "--add-opens", "java.base/"+name+"=ALL-UNNAMED")
	}
	tuning := []string{"-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"} // as for Kafka
	if o.production {
		tuning = []string{"-Xms2g", "-Xmx2g", "-XX:+UseG1GC"}
	}
	return &process{
		dir: o.dir, args: slices.Concat(jvm, tuning, []string{"org.apache.pulsar.PulsarStandaloneStarter", "-c", config, "-nfw", "-nss"}),
		env: environment(o.dir), watch: o.watch, end: syscall.SIGTERM, grace: 30 * time.Second,
	}, nil
}

// pulsarReady uses a topic, because the ports open early and the first topic is slow.
func pulsarReady(ctx context.Context, adminAddr string) error {
	p := Pulsar{AdminAddr: adminAddr}
	const subscription = "persistent/public/default/ready/subscription/ready"
	if _, err := p.Admin(ctx, http.MethodGet, "namespaces/public/default/bundles", ""); err != nil {
		return err
	}
	_, _ = p.Admin(ctx, http.MethodDelete, subscription, "") // it exists after a restart
	_, err := p.Admin(ctx, http.MethodPut, subscription, "")
	return err
}

// Admin makes a request to a path below /admin/v2/, and returns the answer.
func (p Pulsar) Admin(ctx context.Context, method, path, body string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, method, "http://"+p.AdminAddr+"/admin/v2/"+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	request.Header.Set("Content-Type", "application/json")
	response, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	answer, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= http.StatusMultipleChoices {
		err = fmt.Errorf("%s %s: %s %s", method, path, response.Status, answer)
	}
	return string(answer), err
}

// CreateNamespace creates a namespace of the tenant "public", and returns its full name.
func (p Pulsar) CreateNamespace(ctx context.Context, name string) (string, error) {
	_, err := p.Admin(ctx, http.MethodPut, "namespaces/public/"+name, `{"bundles":{"numBundles":1},"replication_clusters":["standalone"]}`)
	return "public/" + name, err
}
