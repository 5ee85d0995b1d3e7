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

// hadOnlyBackups reports whether the section commandstats shows copies of the data, but none by a replica.
// A replica asks with PSYNC, and redis-cli --rdb with SYNC.
func (i serverInfo) hadOnlyBackups() bool {
	return i["cmdstat_sync"] != "" && i["cmdstat_psync"] == ""
}
