package gocap_test

import (
	"log/slog"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap"
)

func TestLoadThenLoadEnv(t *testing.T) {
	t.Setenv("SHOP_FAILED_RETRY_COUNT", " '7'\r")
	t.Setenv("SHOP__AlsoVersions", "a, b")
	t.Setenv("SHOP_TRANSPORT", "belongs to the application")
	got := gocap.Options{Version: "v2"}
	if err := got.Load(gocap.Settings{
		"failed_retry_count": 5, "FailedRetryInterval": "30 s", "unhandled-after": "1d12h", "maxBodySize": 3e7, "version": nil,
		"skip_migrations": "Yes", "allowed_reply_topics": []any{"a.*"}, "succeed_message_expired_after": -1,
	}); err != nil {
		t.Fatal(err)
	}
	want := gocap.Options{
		Version: "v2", FailedRetryCount: 7, FailedRetryInterval: 30 * time.Second, UnhandledAfter: 36 * time.Hour, MaxBodySize: 30_000_000,
		SkipMigrations: true, AllowedReplyTopics: []string{"a.*"}, AlsoVersions: []string{"a", "b"}, SucceedMessageExpiredAfter: -1,
	}
	if err := got.LoadEnv("SHOP"); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	t.Setenv("SHOP_CONCURENCY", "1")
	if err := got.LoadEnv("SHOP"); err == nil || !strings.Contains(err.Error(), `"SHOP_CONCURENCY": unknown option; did you mean Concurrency?`) {
		t.Errorf("a misspelled variable: %v", err)
	}
}

func TestLoadNamesEveryProblem(t *testing.T) {
	t.Parallel()
	var o gocap.Options
	err := o.Load(gocap.Settings{
		"failed_retry_interval": 60, "poll_interval": "00:01", "concurrency": 1.5, "version": 1.10, "logger": "x",
		"BatchSize": 1, "batch_size": 2, "skip_migrations": "maybe", "also_versions": 1,
	})
	for _, want := range []string{`write "60s"`, "1h30m", "whole number", "quotes", "in code", "remove one", "true or false", "a list"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in %v", want, err)
		}
	}
}

func TestEmptyLoggerMeansTheDefault(t *testing.T) {
	t.Parallel()
	if (gocap.Options{Logger: new(slog.Logger)}).WithDefaults().Logger != slog.Default() {
		t.Error("a logger without a handler was kept")
	}
}

func FuzzLoad(f *testing.F) {
	f.Add("poll_interval", "999999d")
	f.Add("also_versions", `["a", b]`)
	f.Fuzz(func(t *testing.T, key, value string) {
		var o gocap.Options
		if err := o.Load(gocap.Settings{"BatchSize": 1, key: value}); err != nil && (!reflect.ValueOf(o).IsZero() || len(err.Error()) > 2000) {
			t.Errorf("a failed Load changed the options, or says too much: %v", err)
		}
	})
}
