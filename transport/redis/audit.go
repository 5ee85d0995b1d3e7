package redis

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Audit implements transport.Auditor.
func (t *Transport) Audit(ctx context.Context) transport.Findings {
	return t.auditor.Audit(ctx, t.inspect)
}

func (t *Transport) inspect(ctx context.Context) ([]string, error) {
	if t.invalid != nil {
		return nil, t.invalid
	}
	risks, err := t.unsafeSettings(ctx)
	risks = t.auditor.Settings(risks...)
	var denied []string
	for _, part := range t.withParts() {
		denied = append(denied, streamsOf(&part.denied, "")...)
		err = cmp.Or(part.maintainGroup(ctx, "", hasCapacity), err)
	}
	if denied = broker.Union(denied, nil); len(denied) > 0 {
		risks = append(risks, fmt.Sprintf("%d subscribed streams are skipped because the Redis user may not read them, among them %s",
			len(denied), strings.Join(denied[:min(len(denied), 5)], ", ")))
	}
	if t.cfg.DotNetCAP && t.cfg.Prefix == defaultTag {
		risks = append(risks, "topics of .NET CAP that do not start with "+defaultTag+" are neither read nor written; see Config.Sharded")
	}
	return slices.Concat(risks, t.sharingRisks(), t.discoveryRisks()), explain(err)
}

func (t *Transport) unsafeSettings(ctx context.Context) (risks []string, _ error) {
	info, err := t.info(ctx)
	if err != nil {
		return nil, err
	}
	t.readSizeLimit(ctx)
	_, _ = t.quorum(ctx) // so that an instance that has sent nothing also recognizes a promotion
	if risk := t.replicationRisk(info); risk != "" {
		risks = append(risks, t.auditor.Setting(risk, transport.Setting{Accepted: t.quorumSize(info.onlineReplicas()) == 0}))
	}
	node, err := t.primary(ctx)
	if err != nil {
		return risks, err
	}
	shown, err := readSettings(ctx, node, info)
	lossy := transport.Setting{Accepted: t.cfg.AllowLoss}
	for _, r := range shown.unmet() {
		risk := fmt.Sprintf("Redis can lose confirmed messages with %s %s; set it to %s", r.name, shown[r.name], r.safe[0])
		risks = append(risks, t.auditor.Setting(risk, lossy))
	}
	if err == nil && shown[appendFsync] == "" {
		risks = append(risks, t.auditor.Setting("Redis denies CONFIG GET, so it is unknown whether appendfsync is always", lossy))
	}
	return risks, err
}
