package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/capbus/gocap/operator"
)

// addWaiting counts the backlog only if a message waits in it, because that can take seconds.
func (db database) addWaiting(ctx context.Context, rows []fullMessage) error {
	counted := sync.OnceValue(func() *operator.Operator { return db.counted(ctx) })
	for i, m := range rows {
		if m.Finished() {
			continue
		}
		reasons, err := db.WhyWaiting(ctx, boxOf(m.Message), m.ID)
		if len(reasons) > 0 && (reasons[0].Kind == operator.WaitWorker || reasons[0].Kind == operator.WaitDue) {
			reasons, err = counted().WhyWaiting(ctx, boxOf(m.Message), m.ID)
		}
		if err != nil {
			return err
		}
		rows[i].Waiting = reasons
	}
	return nil
}

func (a *app) printWaiting(m fullMessage) {
	if len(m.Waiting) == 0 {
		return
	}
	a.linef("Why it has not finished")
	for _, r := range m.Waiting {
		reason, remedy := describeWait(m.Message, r)
		a.linef("  %s.", reason)
		if r.Kind == operator.WaitKey {
			r.Error = r.Blocker.LastError
		}
		if r.Error != "" {
			a.linef("    Last error: %s", shorten(r.Error))
		}
		if r.MayBeRunning {
			a.linef("    An instance has taken it, so it may be running already.")
		}
		if r.Report != nil {
			a.linef("    Reported by %s (pid %d) at %s.", r.Report.Host, r.Report.PID, formatTime(r.Report.At))
		}
		if r.Backlog.Count > 0 {
			a.linef("    Backlog: %s", r.Backlog)
		}
		if r.DrainTime > 0 {
			a.linef("    Time to drain: %s", formatDuration(r.DrainTime))
		}
		switch {
		case remedy != "":
			a.printNextStep(remedy, m.Service)
		case len(m.Waiting) == 1:
			a.linef("    Nothing needs doing.")
		}
	}
	a.linef("")
}

func (a *app) printNextStep(command, service string) {
	if service = cmp.Or(service, string(a.where.service)); service != "" {
		command += " --service " + shellQuote(service)
	}
	a.linef("    Next step: gocap %s%s", a.where.tableArgs(), command)
}

// pausedGroups returns the paused groups for which a message waits in the broker. An unsent one waits for none.
func (s *services) pausedGroups(ctx context.Context, m *operator.Message) []*operator.Delivery {
	if m.Box == operator.Published.String() && (m.State != operator.Succeeded || m.Expired) {
		return nil
	}
	deliveries, _ := s.operators().Deliveries(ctx, m.MessageID) // a user who may read only the messages still gets those
	return slices.DeleteFunc(deliveries, func(d *operator.Delivery) bool { return !d.Paused || d.Received != nil })
}

func (a *app) printPausedGroups(m fullMessage) {
	if len(m.PausedGroups) == 0 {
		return
	}
	a.linef("Paused groups, for which it waits in the broker unless they have handled and deleted it")
	for _, d := range m.PausedGroups {
		a.linef("  Group %s is paused %s.", strings.TrimPrefix(d.Service+"/"+d.Group, "/"), describeGroupPause(d))
		if d.Pause == nil {
			a.printNextStep("instances", d.Service)
		} else {
			a.printNextStep("resume "+shellQuote(d.Group), d.Service)
		}
	}
	a.linef("")
}

func describeGroupPause(d *operator.Delivery) string {
	return cmp.Or(describePause(d.Pause), "in each of its instances")
}

// describeWait returns a sentence for a reason, and the command that helps, or none if the wait is intended.
func describeWait(m *operator.Message, r operator.WaitReason) (reason, remedy string) {
	subscription := shellQuote(m.Group) + " --subscriber " + shellQuote(m.Subscriber)
	switch r.Kind {
	case operator.WaitRunning:
		return "It has been running since " + formatTime(r.Since), "instances"
	case operator.WaitHeld:
		return "It has failed permanently, and holds its key until it is retried or given up", "retry " + m.ID
	case operator.WaitRetry:
		return "It waits for a retry at " + formatTime(r.Until), "run-now " + m.ID
	case operator.WaitDelay:
		return "It is delayed or postponed until " + formatTime(r.Until), ""
	case operator.WaitKey:
		b := r.Blocker
		where := ""
		if b.Subscriber != m.Subscriber {
			where = " in subscription " + b.Subscriber
		}
		return fmt.Sprintf("An earlier message with its key has not finished%s: %s %s is %s", where, b.Topic, b.MessageID, cmp.Or(stateNote(b), b.State.String())), "show " + b.ID
	case operator.WaitSiblingPaused:
		return fmt.Sprintf("Its key waits for subscription %s, which is paused %s", r.Blocker.Subscriber, describePause(r.Pause)),
			"resume " + shellQuote(m.Group) + " --subscriber " + shellQuote(r.Blocker.Subscriber)
	case operator.WaitSiblingBreaker:
		return fmt.Sprintf("Its key waits for subscription %s, whose circuit breaker has been open since %s", r.Blocker.Subscriber, formatTime(r.Since)),
			"failures --state retrying --group " + shellQuote(m.Group) + " --subscriber " + shellQuote(r.Blocker.Subscriber)
	case operator.WaitGroupPaused:
		return "Its group is paused " + describePause(r.Pause), "resume " + shellQuote(m.Group)
	case operator.WaitSubscriptionPaused:
		return "Its subscription is paused " + describePause(r.Pause), "resume " + subscription
	case operator.WaitInstancePaused:
		return "The instance reports a pause: it has not noticed a resume yet, or the program has called Bus.Pause", "instances"
	case operator.WaitBreaker:
		return "The circuit breaker of its subscription has been open since " + formatTime(r.Since), "failures --state retrying --group " + subscription
	case operator.WaitNoInstance:
		if m.Group == "" {
			return "No running instance sends messages of version " + m.Version, "instances"
		}
		return "No running instance of version " + m.Version + " has its subscription", "instances"
	case operator.WaitUnroutable:
		return "Its topic had no subscriber at the last send; start one, or add the topic to Options.OptionalTopics", "doctor"
	case operator.WaitBrokerDown:
		return "The broker has been unavailable since " + formatTime(r.Since), "doctor"
	case operator.WaitBrokerBusy:
		return "The broker has not confirmed it, for example because a queue is full; it is sent again at " + formatTime(r.Until), "doctor"
	case operator.WaitWorker:
		return "It is due, and needs only a worker and the permit of any limit; 'gocap workers' changes the workers", "stats --subscriptions"
	default:
		return "It is due, and no cause of a delay is known", "doctor"
	}
}
