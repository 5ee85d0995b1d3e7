package testenv

import (
	_ "embed"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

//go:embed kafka.pom.xml
var kafkaPOM string

// kafkaClusterID is arbitrary: nodes find each other by their ports.
const kafkaClusterID = "Z29jYXAtdGVzdC1rYWZrYQ"

func kafka() Kind {
	return Kind{
		Name:      "Kafka",
		Variable:  "GOCAP_KAFKA_BROKERS",
		Default:   "127.0.0.1:9092",
		BinFolder: "GOCAP_JAVA_BIN",
		Package:   "maven", // it depends on Java
		programs:  []program{{"java", nil}, {"mvn", nil}},
		service:   "kafka",
		dsn:       func(addr string) string { return addr },
		config:    options(""),
		process:   kafkaProcess,
	}
}

func kafkaProcess(o own) (node, error) {
	java, err := kafka().find("java")
	if err != nil {
		return nil, err
	}
	maven, err := kafka().find("mvn")
	if err != nil {
		return nil, err
	}
	jars, err := classPath(maven, kafkaPOM)
	if err != nil {
		return nil, fmt.Errorf("get Kafka: %w", err)
	}
	if o.peers == nil {
		port, err := freePort()
		if err != nil {
			return nil, err
		}
		o.peers = []int{port}
	}
	config := filepath.Join(o.dir, "server.properties")
	if err := os.WriteFile(config, []byte(kafkaProperties(o)), 0o600); err != nil {
		return nil, err
	}
	jvm := []string{java, "-cp", jars, "-XX:-UsePerfData", "-Djava.io.tmpdir=" + o.dir, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"}
	// Without the optimizing compiler, a short run takes much less processor time.
	quick := slices.Concat(jvm, []string{"-Xmx512m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"})
	format := slices.Concat(quick, []string{"kafka.tools.StorageTool", "format", "--cluster-id", kafkaClusterID, "--config", config})
	if err := prepare(o.dir, "", format...); err != nil {
		return nil, err
	}
	args := quick
	if o.production {
		args = slices.Concat(jvm, []string{"-Xms1g", "-Xmx1g", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"}) // as kafka-server-start.sh
	}
	return &process{
		dir: o.dir, args: slices.Concat(args, []string{"kafka.Kafka", config}), env: environment(o.dir), watch: o.watch,
		end: syscall.SIGTERM, grace: 30 * time.Second,
	}, nil
}

// kafkaProperties configures a node that is both broker and controller.
func kafkaProperties(o own) string {
	voters := make([]string, len(o.peers))
	for i, port := range o.peers {
		voters[i] = fmt.Sprintf("%d@%s", i+1, loopback(port))
	}
	replicas, inSync := strconv.Itoa(len(o.peers)), strconv.Itoa(len(o.peers)/2+1)
	listeners := map[string]string{
		"listeners":                      "PLAINTEXT://" + loopback(o.port) + ",CONTROLLER://" + loopback(o.peers[o.index]),
		"advertised.listeners":           "PLAINTEXT://" + loopback(o.port),
		"listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT",
	}
	all := map[string]string{
		"process.roles":                            "broker,controller",
		"node.id":                                  strconv.Itoa(o.index + 1),
		"controller.quorum.voters":                 strings.Join(voters, ","),
		"controller.listener.names":                "CONTROLLER",
		"inter.broker.listener.name":               "PLAINTEXT",
		"log.dirs":                                 filepath.Join(o.dir, "data"),
		"default.replication.factor":               replicas,
		"min.insync.replicas":                      inSync,
		"offsets.topic.replication.factor":         replicas,
		"offsets.topic.num.partitions":             "3",
		"transaction.state.log.replication.factor": replicas,
		"transaction.state.log.min.isr":            inSync,
		"transaction.state.log.num.partitions":     "1",
		"group.initial.rebalance.delay.ms":         "0",
		"group.min.session.timeout.ms":             "1000",
		"log.cleaner.dedupe.buffer.size":           "4194304",
	}
	maps.Copy(all, listeners)
	for _, setting := range o.settings {
		name, value, _ := strings.Cut(setting, "=")
		if own, ok := listeners[name]; ok {
			value = own + "," + value
		}
		all[name] = value
	}
	var text strings.Builder
	for _, name := range slices.Sorted(maps.Keys(all)) {
		fmt.Fprintf(&text, "%s=%s\n", name, all[name])
	}
	return text.String()
}
