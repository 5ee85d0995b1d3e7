package main

import (
	"html"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testwait"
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
	await("/status", `"broken":true`)
	await("/dashboard/map", "1 failed")
	_, failures := p.request(t, http.MethodGet, "/dashboard/failures", "")
	await("/dashboard/"+html.UnescapeString(regexp.MustCompile(`message\?[^"]+`).FindString(failures)), ">layout<") // in the flow
	p.request(t, http.MethodPost, "/dashboard/apply?action=retry&most=1", "")
	await("/dashboard/messages?state=succeeded&group=mail", "newsletter.rendered")
	await("/status", `"broken":false`)
}
