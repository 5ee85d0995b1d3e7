//go:build !unix

package rabbitmq_test

import (
	"os"
	"syscall"
)

func ownGroup() *syscall.SysProcAttr { return nil }

// signalGroup kills the process, because this system has neither process groups nor other signals.
func signalGroup(p *os.Process, _ syscall.Signal) error { return p.Kill() }
