package subscribe

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// FuzzTag: a tag that is accepted says what the subscription has; written anew
// from that, it says the same.
func FuzzTag(f *testing.F) {
	for _, tag := range []string{
		"", "deleted", "deleted,concurrency=4,timeout=5s,retries=10", "price.*,name=prices,group=g,ordered", "x,brokerretry=3/1m", "x,interval=1m",
		"a,", "a, b", "a,b=c", "a,name=", "a,name=b,name=c", "a,ordered=x", "a,brokerretry=3", "a,concurrency=1e3", "a,timeout=-1s", "a,group=x=y", "é,name=\x00",
	} {
		f.Add(tag)
	}
	f.Fuzz(func(t *testing.T, tag string) {
		topic, opts, err := parseTag(tag)
		if err != nil {
			if len(opts) > 0 || topic != "" {
				t.Fatalf("%q: refused with %v, and read as %q", tag, err, topic)
			}
			return
		}
		s := To(topic, func(context.Context, int) error { return nil }, opts...)
		if want, _, _ := strings.Cut(tag, ","); topic != want || s.topic != want {
			t.Fatalf("%q: topic %q", tag, topic)
		}
		if n := len(strings.Split(tag, ",")) - 1; n != len(opts) {
			t.Fatalf("%q: %d options, want %d", tag, len(opts), n)
		}
		if s.Validate() != nil {
			return
		}
		written := write(s)
		topic, opts, err = parseTag(written)
		if err != nil {
			t.Fatalf("%q, written as %q: %v", tag, written, err)
		}
		if again := write(To(topic, func(context.Context, int) error { return nil }, opts...)); again != written {
			t.Fatalf("%q, written as %q, then as %q", tag, written, again)
		}
	})
}

// write is the tag of a subscription.
func write(s Subscription) string {
	parts := []string{s.topic}
	add := func(is bool, format string, args ...any) {
		if is {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(s.group != "", "group=%s", s.group)
	add(s.name != "", "name=%s", s.name)
	add(s.concurrency != 0, "concurrency=%d", s.concurrency)
	add(s.timeout != 0, "timeout=%s", s.timeout)
	add(s.retryCount != 0, "retries=%d", s.retryCount)
	add(s.retryInterval != 0, "interval=%s", s.retryInterval)
	add(s.ordered, "ordered")
	add(s.breaker != nil, "circuitbreaker")
	add(s.tenantConcurrency > 0, "tenantconcurrency=%d", s.tenantConcurrency)
	add(s.ownWorkers, "ownworkers")
	add(s.latestOnly, "latestonly")
	add(s.hold, "holdonfailure")
	if s.retry != nil {
		add(true, "brokerretry=%d/%s", s.retry.Attempts, s.retry.Wait)
	}
	return strings.Join(parts, ",")
}

// FuzzStructTag: a struct tag that was meant for us and cannot be read is reported.
func FuzzStructTag(f *testing.F) {
	for _, tag := range []string{`cap:"a"`, `json:"x" cap:"a,b"`, `cap:a`, `cap: "a"`, `cap:"a`, `cap:""`, `xcap:"a"`, `cap:"\x"`} {
		f.Add(tag)
	}
	f.Fuzz(func(t *testing.T, raw string) {
		field := reflect.StructField{Tag: reflect.StructTag(raw)}
		tag, ok, err := lookup(field)
		want, found := field.Tag.Lookup("cap")
		if err == nil && (tag != want || ok != found) {
			t.Fatalf("%q: %q, %t, want %q, %t", raw, tag, ok, want, found)
		}
		if err == nil && !ok && strings.HasPrefix(raw, "cap:") {
			t.Fatalf("%q is overlooked", raw)
		}
		if quoted := `cap:` + strconv.Quote(raw); !slices.ContainsFunc([]rune(raw), func(r rune) bool { return r == '\ufffd' }) {
			tag, ok, err := lookup(reflect.StructField{Tag: reflect.StructTag(quoted)})
			if err != nil || !ok || tag != raw {
				t.Fatalf("%s is read as %q, %t, %v", quoted, tag, ok, err)
			}
		}
	})
}

// FuzzTagValues: options of a tag take what time.ParseDuration takes, and refuse
// what makes no sense.
func FuzzTagValues(f *testing.F) {
	f.Add("5s", "4")
	f.Add("-1ns", "0")
	f.Add("9223372036854775807ns", "9223372036854775807")
	f.Fuzz(func(t *testing.T, d, n string) {
		if strings.ContainsAny(d+n, ",") {
			return
		}
		for _, key := range []string{"timeout", "interval"} {
			_, opts, err := parseTag("a," + key + "=" + d)
			want, bad := time.ParseDuration(d)
			if (err == nil) != (bad == nil) {
				t.Fatalf("%s=%q: %v, want %v", key, d, err, bad)
			}
			if err != nil {
				continue
			}
			s := To("a", func(context.Context, int) error { return nil }, opts...)
			if got := max(s.timeout, s.retryInterval); got != want && want > 0 {
				t.Fatalf("%s=%q is %s", key, d, got)
			}
			if want < 0 && s.Validate() == nil {
				t.Fatalf("%s=%q is accepted", key, d)
			}
		}
		_, _, err := parseTag("a,concurrency=" + n)
		if _, bad := strconv.Atoi(n); (err == nil) != (bad == nil) {
			t.Fatalf("concurrency=%q: %v, want %v", n, err, bad)
		}
	})
}
