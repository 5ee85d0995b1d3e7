package main

import (
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func (s stories) repair(t *testing.T) {
	t.Parallel()
	p := start(t, s.bin, "-db", filepath.Join(t.TempDir(), "shop.db"))
	await := func(path, part string) {
		t.Helper()
		for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
			if _, page := p.request(t, http.MethodGet, path, ""); strings.Contains(page, part) {
				return
			} else if time.Now().After(deadline) {
				t.Fatalf("%s lacks %q:\n%s", path, part, page)
			}
		}
	}
	await("/dashboard/failures", "the mail server refused")
	p.request(t, http.MethodPost, "/dashboard/apply?action=retry&most=1", "")
	await("/dashboard/messages?state=succeeded", "newsletter.written")
}
