package torture

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"
)

// The server closes each connection while the slow link still holds its answer, and the next fault follows at once.
func TestSlowLinksFollowEachOtherWhileConnectionsEnd(t *testing.T) {
	t.Parallel()
	const answer = "whole"
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, answer)
	}))
	server.Config.SetKeepAlivesEnabled(false)
	server.Start()
	defer server.Close()
	link := newNetwork(t, "server", server.Listener.Addr().String())

	var clients sync.WaitGroup
	defer clients.Wait()
	for range 20 {
		clients.Go(func() {
			time.Sleep(10 * time.Millisecond) // to connect during the fault; the answer must arrive either way
			body, err := bodyAt(t.Context(), server.Client(), "http://"+link.addr())
			if err != nil || body != answer {
				t.Errorf("got %q and the error %v, want %q", body, err, answer)
			}
		})
		must(t, link.disturb(slowLink, 50*time.Millisecond))
	}
}

func bodyAt(ctx context.Context, client *http.Client, url string) (string, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return "", err
	}
	response, err := client.Do(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}
