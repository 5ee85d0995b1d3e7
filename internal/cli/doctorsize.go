package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/internal/bridge/builtin"
)

// checkSize only informs, so it is no problem if the user may not read the sizes.
func (d doctor) checkSize(ctx context.Context) ([]finding, error) {
	sizes, err := d.db.store.tableSizes(ctx)
	if err != nil {
		return []finding{{Status: severityOK, Detail: "unknown: " + err.Error()}}, nil //nolint:nilerr // see above
	}
	slices.SortStableFunc(sizes, func(a, b builtin.TableSize) int { return cmp.Compare(b.Bytes, a.Bytes) })
	var total int64
	var largest []string
	for i, size := range sizes {
		total += size.Bytes
		if i < 3 {
			largest = append(largest, size.Table+" "+formatBytes(size.Bytes))
		}
	}
	detail := fmt.Sprintf("%s with indexes; the largest are %s", formatBytes(total), strings.Join(largest, ", "))
	if len(sizes) == 1 && sizes[0].Table == "" {
		detail = formatBytes(total) + " for the whole database"
	}
	return []finding{{Status: severityOK, Detail: detail}}, nil
}

func formatBytes(n int64) string {
	size, units := float64(n)/1024, []string{"KiB", "MiB", "GiB", "TiB"}
	for ; size >= 1024 && len(units) > 1; size /= 1024 {
		units = units[1:]
	}
	return fmt.Sprintf("%.1f %s", size, units[0])
}

func (s sqlStore) tableSizes(ctx context.Context) ([]builtin.TableSize, error) {
	return builtin.Of(s.Store).TableSizes(ctx)
}

// tableSizes needs the privilege collStats.
func (s mongoStore) tableSizes(ctx context.Context) (sizes []builtin.TableSize, err error) {
	for _, name := range s.withSchedules(ctx, "published", "received", "chunks", "metadata", "sagas") {
		var shards []struct{ StorageStats struct{ TotalSize int64 } }
		cursor, err := s.Database().Collection(s.prefix+name).Aggregate(ctx, bson.A{bson.M{"$collStats": bson.M{"storageStats": bson.M{}}}})
		if err == nil {
			err = cursor.All(ctx, &shards)
		}
		const namespaceNotFound = 26
		if refusal, ok := errors.AsType[mongo.CommandError](err); ok && refusal.Code == namespaceNotFound {
			continue
		} else if err != nil {
			return nil, err
		}
		size := builtin.TableSize{Table: s.prefix + name}
		for _, shard := range shards {
			size.Bytes += shard.StorageStats.TotalSize
		}
		sizes = append(sizes, size)
	}
	return sizes, nil
}
