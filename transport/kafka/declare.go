package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Declare implements transport.Declarer. It creates the missing topics. A new group starts at
// the oldest record.
//
// It refuses a named topic with one replica that is not flushed, unless Config.AllowLoss is set.
// It also fails if the user has no permission at all on the group, or on a topic that the source
// names. If only Read is missing, the bus can still publish and serve its other groups, so
// Receive and Audit report that.
func (t *Transport) Declare(ctx context.Context, src transport.Source) error {
	_ = t.restorePositions(ctx, src) // Receive tries again, and sends need not wait for a coordinator
	watch, topics, refused, err := t.declare(ctx, src)
	if err := cmp.Or(err, classify(refused)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout/2)
	defer cancel()
	if err := watch.requireFlush(ctx, topics); err != nil {
		return err
	}
	if err := t.checkSessionTimeout(ctx, src.Group); err != nil {
		return classify(err)
	}
	// The check notes where the logs start. A receiver reports other errors if they persist.
	if err := watch.check(ctx, topics); len(topics) > 0 && errors.Is(err, kerr.GroupAuthorizationFailed) {
		return classify(err)
	}
	return nil
}

// declare prepares a source. A topic that the broker refuses leaves the others usable.
func (t *Transport) declare(ctx context.Context, src transport.Source) (_ *groupWatch, topics []topicInfo, refused, err error) {
	if err := cmp.Or(t.invalid, broker.CheckSource(src)); err != nil {
		return nil, nil, nil, err
	}
	for _, topic := range src.Topics {
		if err := t.checkName(topic); err != nil && (t.cfg.Topic != "" || !transport.IsPattern(topic)) {
			return nil, nil, nil, err
		}
	}
	if err := t.checkExisting(ctx, src); err != nil {
		return nil, nil, nil, err
	}
	names := t.namedTopics(src)
	failed := t.ensureTopics(ctx, names)
	for _, name := range names {
		if err := failed[name]; err != nil && !needsOperator(err) {
			return nil, nil, nil, classify(err)
		}
		refused = cmp.Or(refused, failed[name])
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	if t.cfg.Topic != "" {
		if err := t.storePatterns(ctx, src); err != nil {
			return nil, nil, nil, classify(err)
		}
	}
	if topics, err = t.sourceTopics(ctx, src); err != nil {
		return nil, nil, nil, classify(err)
	}
	return t.watch(src), topics, refused, nil
}

// checkSessionTimeout returns an error if the coordinator refuses the session timeout. It checks
// that before the member id, so joining with an unknown id changes nothing.
func (t *Transport) checkSessionTimeout(ctx context.Context, group string) error {
	session, _ := t.client.OptValue(kgo.SessionTimeout).(time.Duration)
	request := kmsg.NewPtrJoinGroupRequest()
	request.Group = t.consumerGroup(group)
	request.MemberID = "gocap-probe"
	request.ProtocolType = "consumer"
	request.SessionTimeoutMillis = int32(session.Milliseconds()) //nolint:gosec // the client does the same
	request.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range"}}
	response, err := request.RequestWith(ctx, t.client)
	if err == nil {
		err = kerr.ErrorForCode(response.ErrorCode)
	}
	if errors.Is(err, kerr.InvalidSessionTimeout) {
		return fmt.Errorf("join group %s: %w", request.Group, err)
	}
	return nil
}
