package main

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testwait"
)

func (s stories) repair(t *testing.T) {
	t.Parallel()
	p := start(t, s.bin, "-db", filepath.Join(t.TempDir(), "shop.db"))
	await := func(path, part string) {
		t.Helper()
		var page string
		if !testwait.NewBudget(waitTimeout).Poll(func() bool {
			_, page = p.request(t, http.MethodGet, path, "")
			return strings.Contains(page, part)
		}) {
			t.Fatalf("%s lacks %q:\n%s", path, part, page)
		}
	}
	await("/dashboard/failures", "the mail server refused")
	p.request(t, http.MethodPost, "/dashboard/apply?action=retry&most=1", "")
	await("/dashboard/messages?state=succeeded", "newsletter.written")
}
