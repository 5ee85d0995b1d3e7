package dashboard

import (
	"strings"

	"github.com/capbus/gocap/internal/diag/condition"
	"github.com/capbus/gocap/operator"
)

const manualURL = "https://github.com/capbus/gocap/blob/main/docs/"

// remedy is a link to the page on which a problem is repaired, or to that of the manual if the program or a server must change.
type remedy struct{ Label, Link string }

func manual(page string) remedy { return remedy{"Manual", manualURL + page} }

// noteRemedies returns the remedies by a phrase of their notes. Instances report only the texts, also those of other releases.
func noteRemedies(service string, about operator.SubscriptionID) map[string]remedy {
	page := func(label, name string, pairs ...string) remedy {
		return remedy{label, link(name, append(pairs, "service", service)...)}
	}
	failures := page("See the causes", "failures")
	retrying := page("See the causes", "failures", "state", "retrying", "group", about.Group, "subscriber", about.Subscriber)
	connections := manual("sizing.md#connections")
	return map[string]remedy{
		condition.Failing:                  retrying,
		"have all failed":                  retrying,
		"the circuit breaker of":           retrying,
		"messages have failed permanently": failures,
		"parked messages in the broker":    failures,
		"are held":                         page("Messages", "messages", "group", about.Group, "state", "failed"),
		"have no subscription":             page("Messages", "messages", "group", about.Group, "state", "scheduled"),
		"was paused by":                    page("Subscriptions", "subscriptions"),
		"sagas need attention":             page("Sagas", "sagas", "status", "attention"),
		"sagas are past a deadline":        page("Sagas", "sagas"),
		"a schedule does not run":          page("Schedules", "schedules"),
		"are unroutable":                   page("Map", "map"),
		"which has no subscriber":          page("Map", "map"),
		condition.PoolShort:                connections,
		condition.PoolCrowded:              connections,
		condition.LeasesExpire:             connections,
		"does not receive yet":             manual("operating.md#messages-are-not-handled"),
		"this bus does not serve it":       manual("deploying.md"),
		"which no instance serves":         manual("deploying.md"),
		"shares these tables":              manual("background-jobs.md"),
		"an index is missing":              manual("schema.md"),
		"durability could not be checked":  manual("transports.md"),
		"an ordered subscription":          manual("ordering.md"),
		"separate ordered subscriptions":   manual("ordering.md"),
		"the order of their arrival":       manual("ordering-reference.md"),
	}
}

// remedyOf returns the remedy of the first phrase in a text, because the text can end with the error of a handler.
func remedyOf(text, service string, instances []operator.Instance, otherwise remedy) remedy {
	about := subjectOf(text, instances)
	if about.Subscriber != "" || strings.HasPrefix(text, "subscription ") {
		otherwise = remedy{"Subscriptions", link("subscriptions", "service", service)}
	}
	found := otherwise
	first := len(text)
	for phrase, r := range noteRemedies(service, about) {
		if i := strings.Index(text, phrase); i >= 0 && i < first {
			found = r
			first = i
		}
	}
	return found
}
