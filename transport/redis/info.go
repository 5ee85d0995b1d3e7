package redis

import (
	"slices"
	"strings"
)

// serverInfo is the reply to INFO.
type serverInfo map[string]string

func parseInfo(text string) serverInfo {
	info := serverInfo{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		info[name] = value
	}
	return info
}

// onlineReplicas counts the replicas that acknowledge writes. That leaves out those that are still
// copying the data, and clients that only listen, such as redis-cli --replica.
func (i serverInfo) onlineReplicas() (n int) {
	for name, value := range i {
		fields := strings.Split(value, ",")
		// A replica also has offset 0 until it has seen a write, but it announces its port.
		listens := slices.Contains(fields, "port=0") && slices.Contains(fields, "offset=0")
		if strings.HasPrefix(name, "slave") && slices.Contains(fields, "state=online") && !listens {
			n++
		}
	}
	return n
}

// replicaRequests changes whenever a replica connects, and is empty if none has. A replica asks for the data
// with PSYNC, and a backup by redis-cli --rdb with SYNC.
func (i serverInfo) replicaRequests() string { return i["cmdstat_psync"] }

// hasBacklog reports whether the server keeps its latest writes for replicas that return.
func (i serverInfo) hasBacklog() bool { return i["repl_backlog_active"] == "1" }

// hasUnexplainedBacklog reports whether the statistics, which CONFIG RESETSTAT clears, do not show who the backlog
// is for. A promoted server has one from its time as a replica.
func (i serverInfo) hasUnexplainedBacklog() bool {
	promoted := strings.Trim(i["master_replid2"], "0") != ""
	return i.hasBacklog() && !promoted && i.replicaRequests() == "" && i["cmdstat_sync"] == ""
}
