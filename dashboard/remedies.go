package dashboard

import "github.com/capbus/gocap/internal/diag/condition"

const manualURL = "https://github.com/capbus/gocap/blob/main/docs/"

// remedy is a link to the page on which a problem is repaired, or to that of the manual if the program or a server must change.
type remedy struct{ Label, Link string }

func manual(page string) remedy { return remedy{"Manual", manualURL + page} }

// noteRemedies returns the remedies by the kind of their notes.
func noteRemedies(service string, about condition.Subject) map[condition.Kind]remedy {
	page := func(label, name string, pairs ...string) remedy {
		return remedy{label, link(name, append(pairs, "service", service)...)}
	}
	failures := page("See the causes", "failures")
	retrying := page("See the causes", "failures", "state", "retrying", "group", about.Group, "subscriber", about.Subscriber)
	connections := manual("sizing.md#connections")
	return map[condition.Kind]remedy{
		condition.Failing:           retrying,
		condition.AllFailed:         retrying,
		condition.BreakerOpen:       retrying,
		condition.EarlierRows:       retrying,
		condition.FailedPermanently: failures,
		condition.Parked:            failures,
		condition.Held:              page("Messages", "messages", "group", about.Group, "state", "failed"),
		condition.NoSubscription:    page("Messages", "messages", "group", about.Group, "state", "scheduled"),
		condition.Paused:            page("Subscriptions", "subscriptions"),
		condition.SagasStuck:        page("Sagas", "sagas", "status", "attention"),
		condition.SagasLate:         page("Sagas", "sagas"),
		condition.ScheduleConflict:  page("Schedules", "schedules"),
		condition.Unroutable:        page("Map", "map"),
		condition.NoSubscriber:      page("Map", "map"),
		condition.PoolShort:         connections,
		condition.PoolCrowded:       connections,
		condition.LeasesExpire:      connections,
		condition.NotReceiving:      manual("operating.md#messages-are-not-handled"),
		condition.NotServedHere:     manual("deploying.md"),
		condition.NotServed:         manual("deploying.md"),
		condition.SharedTables:      manual("background-jobs.md"),
		condition.IndexMissing:      manual("schema.md"),
		condition.DurabilityUnknown: manual("transports.md"),
		condition.NoKeys:            manual("ordering.md"),
		condition.SeparateOrders:    manual("ordering.md"),
		condition.ArrivalOrder:      manual("ordering-reference.md"),
	}
}

// remedyOf returns the remedy of a note, or otherwise if none is known.
func remedyOf(n condition.Note, service string, otherwise remedy) remedy {
	if r, ok := noteRemedies(service, n.Subject)[n.Kind]; ok {
		return r
	}
	if n.OfSubscription {
		return remedy{"Subscriptions", link("subscriptions", "service", service)}
	}
	return otherwise
}
