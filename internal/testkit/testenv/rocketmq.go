package testenv

import (
	"bytes"
	"context"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

//go:embed rocketmq.pom.xml
var rocketMQPOM string

// noReplication replaces the broker's replication service, whose port cannot be bound to loopback.
const noReplication = `public class NoReplication extends org.apache.rocketmq.store.ha.DefaultHAService {
  public void start() {}
  public void shutdown() {}
}`

const rocketMQLogging = `<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%d %p %c %m %ex{2}%n</pattern></encoder></appender>
  <root level="error"><appender-ref ref="out"/></root>
</configuration>`

// A RocketMQ is a name server with its brokers. It is not among the Kinds that test.sh starts,
// because only the full tier uses it.
type RocketMQ struct {
	NameServer *Server
	Second     *Server   // another name server, or nil
	Brokers    []*Server // named broker-0, broker-1 and so on
	// Java is the command that runs a class or a source file with RocketMQ's libraries.
	Java []string

	dir string
}

const nameServerClass = "namesrv.NamesrvStartup"

// RocketMQOptions describe a cluster.
type RocketMQOptions struct {
	Brokers    int      // defaults to one
	Second     bool     // start a second name server
	Settings   []string // of broker.conf
	JVM        []string // further options for all servers
	Production bool     // use Java's optimizing compiler
}

func rocketMQ() Kind {
	java := kafka()
	return Kind{
		Name: "RocketMQ", BinFolder: java.BinFolder, Package: java.Package, programs: java.programs,
		dsn: func(addr string) string { return "rocketmq://" + addr },
	}
}

// NeedRocketMQ skips a test outside the full tier, or if Java or Maven is missing.
func NeedRocketMQ(tb testing.TB) {
	tb.Helper()
	Full(tb)
	needPrograms(tb, rocketMQ())
}

// StartRocketMQ runs a cluster for one test.
func StartRocketMQ(tb testing.TB, o RocketMQOptions) *RocketMQ {
	tb.Helper()
	NeedRocketMQ(tb)
	r, err := RunRocketMQ(tb.Context(), tb.TempDir(), o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := r.Remove(); err != nil {
			tb.Error(err)
		}
	})
	return r
}

// RunRocketMQ starts a cluster with its data in dir, for several tests or a benchmark. The caller must remove it.
func RunRocketMQ(ctx context.Context, dir string, o RocketMQOptions) (*RocketMQ, error) {
	java, err := prepareRocketMQ(ctx, dir, o.Production)
	if err != nil {
		return nil, fmt.Errorf("get RocketMQ: %w", err)
	}
	r := &RocketMQ{Java: java, dir: dir}
	r.NameServer, err = r.start(ctx, filepath.Join(dir, "namesrv"), o.JVM, nameServerClass, nil)
	if o.Second && err == nil {
		r.Second, err = r.start(ctx, filepath.Join(dir, "second"), o.JVM, nameServerClass, nil)
	}
	for i := 0; i < max(o.Brokers, 1) && err == nil; i++ {
		name := "broker-" + strconv.Itoa(i)
		settings := []string{
			"brokerName=" + name, "namesrvAddr=" + r.NameServers(), "brokerIP1=127.0.0.1", "brokerIP2=127.0.0.1",
			"mappedFileSizeCommitLog=67108864", "maxHashSlotNum=100000", "maxIndexNum=400000", "timerWheelEnable=false",
			"cleanFileForciblyEnable=false", "enableSingleTopicRegister=true",
			"waitTimeMillsInSendQueue=10000", "osPageCacheBusyTimeOutMills=10000", // a busy test machine is no overload
			"flushDiskType=SYNC_FLUSH", "syncFlushTimeout=30000",
		}
		var broker *Server
		broker, err = r.start(ctx, filepath.Join(dir, name), o.JVM, "broker.BrokerStartup", append(settings, o.Settings...))
		r.Brokers = append(r.Brokers, broker)
	}
	if err != nil {
		return nil, errors.Join(err, r.Remove())
	}
	return r, nil
}

// NameServers returns their addresses, separated by a semicolon.
func (r *RocketMQ) NameServers() string {
	if r.Second == nil {
		return r.NameServer.Addr
	}
	return r.NameServer.Addr + ";" + r.Second.Addr
}

// Rename restarts a broker with its data and a new name.
func (r *RocketMQ) Rename(ctx context.Context, broker int, name string) error {
	config := filepath.Join(r.dir, "broker-"+strconv.Itoa(broker), "server.conf")
	settings, err := os.ReadFile(config) //nolint:gosec // start has written it
	if err != nil {
		return err
	}
	if err := os.WriteFile(config, append(settings, "\nbrokerName="+name...), 0o600); err != nil { //nolint:gosec // the same file
		return err
	}
	return r.Brokers[broker].Restart(ctx)
}

// Remove kills all servers.
func (r *RocketMQ) Remove() (err error) {
	for _, s := range slices.Concat(r.Brokers, []*Server{r.NameServer, r.Second}) {
		if s != nil {
			err = errors.Join(err, s.Kill(), s.Remove())
		}
	}
	return err
}

// prepareRocketMQ returns the command for RocketMQ.Java.
func prepareRocketMQ(ctx context.Context, dir string, production bool) ([]string, error) {
	java, javaErr := rocketMQ().find("java")
	maven, err := rocketMQ().find("mvn")
	if err := errors.Join(javaErr, err); err != nil {
		return nil, err
	}
	jars, err := classPath(maven, rocketMQPOM)
	source := filepath.Join(dir, "NoReplication.java")
	logging := filepath.Join(dir, "logback.xml")
	services := filepath.Join(dir, "META-INF", "service")
	if err := errors.Join(
		err, os.MkdirAll(services, 0o750), os.WriteFile(source, []byte(noReplication), 0o600), os.WriteFile(logging, []byte(rocketMQLogging), 0o600),
		os.WriteFile(filepath.Join(services, "org.apache.rocketmq.store.ha.HAService"), []byte("NoReplication"), 0o600),
	); err != nil {
		return nil, err
	}
	command := []string{
		java, "-cp", dir + string(os.PathListSeparator) + jars, "-XX:-UsePerfData", "-Djava.io.tmpdir=" + dir, "-Duser.home=" + dir,
		"-Drocketmq.home.dir=" + dir, "-Drmq.logback.configurationFile=" + logging, "-Djava.net.preferIPv4Stack=true",
	}
	for _, name := range []string{"java.nio", "sun.nio.ch", "jdk.internal.ref"} {
		command = append(command, "--add-opens", "java.base/"+name+"=ALL-UNNAMED")
	}
	if production {
		command = append(command, "-Xmx2g", "-XX:+UseG1GC")
	} else {
		command = append(command, "-Xmx1g", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC") // as for Kafka
	}
	compile := slices.Concat(command[1:], []string{"com.sun.tools.javac.Main", "-proc:none", source})
	if out, err := exec.CommandContext(ctx, java, compile...).CombinedOutput(); err != nil { //nolint:gosec // a program that was looked for
		return nil, fmt.Errorf("compile %s: %w\n%s", source, err, out)
	}
	return slices.Clip(command), nil
}

// start runs a broker, or a name server.
func (r *RocketMQ) start(ctx context.Context, dir string, jvm []string, class string, settings []string) (*Server, error) {
	port, err := freePort()
	for err == nil && (!claim(port-2) || !canListen(port-2)) { // a broker also listens there
		port, err = freePort()
	}
	config := filepath.Join(dir, "server.conf")
	settings = append(settings, "bindAddress=127.0.0.1", "listenPort="+strconv.Itoa(port))
	if err := errors.Join(err, os.MkdirAll(dir, 0o750), os.WriteFile(config, []byte(strings.Join(settings, "\n")), 0o600)); err != nil {
		return nil, err
	}
	k := rocketMQ()
	k.ready = func(ctx context.Context, addr string) error {
		if class == nameServerClass {
			return rocketMQLists(ctx, addr, "")
		}
		return rocketMQLists(ctx, r.NameServer.Addr, addr)
	}
	s := &Server{Addr: loopback(port), DSN: k.dsn(loopback(port)), kind: k, node: &process{
		dir: dir, args: slices.Concat(r.Java, jvm, []string{"-Duser.home=" + dir, "org.apache.rocketmq." + class, "-c", config}),
		env: environment(dir), watch: true, end: syscall.SIGTERM, grace: time.Minute,
	}}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return s, s.Start(ctx)
}

// rocketMQLists returns nil if a name server's list of brokers contains a text.
func rocketMQLists(ctx context.Context, nameServer, text string) error {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", nameServer)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	const request = "\x00\x00\x00\x10\x00\x00\x00\x0c" + `{"code":106}` // the lengths of the frame and its header
	_, err = io.WriteString(conn, request)
	var size uint32
	if err := errors.Join(err, conn.SetDeadline(time.Now().Add(10*time.Second)), binary.Read(conn, binary.BigEndian, &size)); err != nil {
		return err
	}
	response, err := io.ReadAll(io.LimitReader(conn, int64(size)))
	if err == nil && !bytes.Contains(response, []byte(text)) {
		return errors.New("the broker has not registered at the name server")
	}
	return err
}
