package durable_test

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/sqltx/database/durable"
)

func TestLazyInnoDB(t *testing.T) {
	t.Parallel()
	const flush, sync = "innodb_flush_log_at_trx_commit", "sync_binlog"
	for name, c := range map[string]struct {
		variables map[string]string
		want      string
	}{
		"stock MariaDB":        {map[string]string{flush: "1", "log_bin": "OFF", sync: "0"}, ""},
		"stock MySQL":          {map[string]string{flush: "1", "log_bin": "ON", sync: "1"}, ""},
		"MariaDB's 3":          {map[string]string{flush: "3"}, ""},
		"lazy logs":            {map[string]string{flush: "2", "log_bin": "ON", sync: "1000"}, flush + " " + sync},
		"unknown value":        {map[string]string{flush: "4"}, flush},
		"hidden value":         {map[string]string{}, flush},
		"binary log in files":  {map[string]string{flush: "1", "log_bin": "ON", sync: "0", "binlog_storage_engine": ""}, sync},
		"binary log in InnoDB": {map[string]string{flush: "1", "log_bin": "ON", sync: "0", "binlog_storage_engine": "innodb"}, ""},
		"lazy log in InnoDB":   {map[string]string{flush: "2", "log_bin": "ON", sync: "1", "binlog_storage_engine": "INNODB"}, flush},
		"Aurora":               {map[string]string{flush: "1", "log_bin": "ON", sync: "0", "aurora_version": "3.05.2"}, ""},
		"Aurora's 2":           {map[string]string{flush: "2", "aurora_version": "3.05.2"}, ""},
		"lazy Aurora":          {map[string]string{flush: "0", "aurora_version": "3.05.2"}, flush},
	} {
		if got := strings.Join(durable.LazyInnoDB(c.variables), " "); got != c.want {
			t.Errorf("%s: the lazy variables are %q, want %q", name, got, c.want)
		}
		for variable := range c.variables {
			if !strings.Contains(durable.InnoDBVariables, "'"+variable+"'") {
				t.Errorf("no server is asked for %s", variable)
			}
		}
	}
}
