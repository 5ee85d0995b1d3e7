package rocketmq

import (
	"context"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/remoting"
)

func TestOnlyReplicationThatWaitsIsSafe(t *testing.T) {
	t.Parallel()
	for text, safe := range map[string]bool{
		"brokerRole=ASYNC_MASTER inSyncReplicas=2": false,
		"brokerRole=SYNC_MASTER":                   true, // RocketMQ 4
		"brokerRole=SYNC_MASTER inSyncReplicas=1":  false,
		"brokerRole=SYNC_MASTER inSyncReplicas=2":  true,

		"brokerRole=SYNC_MASTER inSyncReplicas=1 enableControllerMode=true allAckInSyncStateSet=true": true,
		"brokerRole=SYNC_MASTER inSyncReplicas=1 enableDLegerCommitLog=true":                          true,
	} {
		settings := map[string]string{"flushDiskType": "SYNC_FLUSH", "fileReservedTime": "168"}
		for setting := range strings.FieldsSeq(text) {
			name, value, _ := strings.Cut(setting, "=")
			settings[name] = value
		}
		if risks := New(Config{}).unsafeSettings(remoting.Broker{Replicas: 1}, settings); (len(risks) == 0) != safe {
			t.Errorf("%s has the risks %q", text, risks)
		}
		if losesInPowerFailure(remoting.Broker{}, settings) {
			t.Errorf("%s is refused with SYNC_FLUSH", text)
		}
		settings["flushDiskType"] = "ASYNC_FLUSH"
		if losesInPowerFailure(remoting.Broker{Replicas: 1}, settings) == safe {
			t.Errorf("%s is misjudged with ASYNC_FLUSH", text)
		}
		stopsWithoutReplica := safe && !strings.Contains(text, "enable")
		if losesInPowerFailure(remoting.Broker{}, settings) == stopsWithoutReplica {
			t.Errorf("%s is misjudged with ASYNC_FLUSH while its replica is down", text)
		}
	}
}

func TestAllowLossAcceptsWhatConcernsTheDiskButNotTheRetention(t *testing.T) {
	t.Parallel()
	for _, allowLoss := range []bool{false, true} {
		tr := New(Config{AllowLoss: allowLoss})
		settings := map[string]string{"flushDiskType": "ASYNC_FLUSH", "fileReservedTime": "48"}
		found := tr.auditor.Audit(t.Context(), func(context.Context) ([]string, error) {
			return append(tr.unsafeSettings(remoting.Broker{Name: "a"}, settings), tr.unsafeSettings(remoting.Broker{Name: "b"}, settings)...), nil
		})
		names := map[string]bool{}
		for text, setting := range found.Details {
			names[setting.Name] = true
			if setting.Accepted != (allowLoss && !strings.Contains(text, "fileReservedTime")) {
				t.Errorf("with AllowLoss %t, %q has %+v", allowLoss, text, setting)
			}
		}
		if len(found.Settings) != 6 || len(names) != 3 {
			t.Errorf("the findings are %+v", found)
		}
	}
}
