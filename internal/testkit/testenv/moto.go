package testenv

import (
	"strconv"
	"syscall"
	"testing"
	"time"
)

// Moto is the endpoint URL of the tests' moto, a simulator of AWS. It accepts any keys.
func Moto(tb testing.TB) string {
	tb.Helper()
	return moto().Address(tb)
}

// StartMoto runs moto for one test. It forgets everything when it stops.
func StartMoto(tb testing.TB) *Server {
	tb.Helper()
	return startForTest(tb, moto(), own{})
}

func moto() Kind {
	const spec = "moto=5.1.22"
	return Kind{
		Name:      "moto",
		Variable:  "GOCAP_MOTO_URL",
		Default:   motoURL("127.0.0.1:5000"),
		BinFolder: "GOCAP_MOTO_BIN",
		Conda:     spec,
		programs:  condaProgram("moto_server", spec),
		service:   "moto",
		dsn:       motoURL,
		config:    options(""),
		process:   motoProcess,
	}
}

func motoURL(addr string) string { return "http://" + addr }

func motoProcess(o own) (node, error) {
	program, err := moto().find("moto_server")
	if err != nil {
		return nil, err
	}
	return &process{
		dir: o.dir, args: []string{program, "-H", "127.0.0.1", "-p", strconv.Itoa(o.port)}, watch: o.watch,
		env: environment(o.dir, "AWS_EC2_METADATA_DISABLED=true"), end: syscall.SIGTERM, grace: 10 * time.Second,
	}, nil
}
