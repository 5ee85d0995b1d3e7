package cli

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
)

// dashboardLogin shows the user how to reach the dashboard.
type dashboardLogin struct {
	URL      string `json:"url"`
	User     string `json:"user"`
	Password string `json:"password,omitempty"` // only if it was generated
}

func (a *app) dashboardCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "dashboard", Short: "Serve the web dashboard", Args: cobra.NoArgs,
		Long: `Serve the web dashboard until interrupted.

It always asks for a login. The password is GOCAP_DASHBOARD_PASSWORD, or else a random one
that is printed at the start. The user name is that of --actor.`,
	}
	flags := cmd.Flags()
	listen := flags.String("listen", "127.0.0.1:8377", "host and port; beyond loopback, put a TLS proxy in front")
	title := flags.String("title", "", "name of the service or environment, shown on every page")
	readOnly := flags.Bool("read-only", false, "allow no changes")
	allowEdit := flags.Bool("allow-edit", false, "offer to replace the bodies of failed messages")
	hideBodies := flags.Bool("hide-bodies", false, "do not show message bodies")
	traceURL := flags.String("trace-url", "", "link trace ids to a tracing UI, as in https://jaeger.example/trace/{trace_id}")
	cmd.RunE = a.run(func(ctx context.Context, _ []string) error {
		s, err := a.openServices(ctx)
		if err != nil {
			return err
		}
		defer s.close()
		if len(s.failed) > 0 { // a bad address; a database that is down is not noticed here
			return fmt.Errorf("%s: %w", s.failed[0].Service, s.failed[0].Err)
		}
		login := dashboardLogin{User: a.actorName()}
		account := dashboard.Account{Name: login.User, Password: a.env.Getenv("GOCAP_DASHBOARD_PASSWORD"), Role: dashboard.Operator}
		if account.Password == "" {
			account.Password = rand.Text()
			login.Password = account.Password
		}
		if *readOnly {
			account.Role = dashboard.Viewer
		}
		cfg := dashboard.Config{
			Authorizer: dashboard.BasicAuth(account), Title: *title, TraceURL: *traceURL, AnswerTime: a.answerTime, AllowEdit: *allowEdit,
			Logger: slog.New(slog.NewTextHandler(a.env.Stderr, nil)),
		}
		if *hideBodies {
			cfg.HideBody = func(dashboard.User, *operator.Message) bool { return true }
		}
		for _, db := range s.databases {
			if s.several {
				cfg.Services = append(cfg.Services, dashboard.Service{Name: db.Service(), Storage: db.store})
			} else {
				cfg.Storage = db.store
			}
		}
		handler, err := dashboard.New(cfg)
		if err != nil {
			return exitf(ExitUsage, "%v", err)
		}
		defer handler.Close()
		mux := http.NewServeMux()
		mux.Handle("/{path...}", handler)
		return a.serve(ctx, *listen, mux, login)
	})
	return cmd
}

// serve returns nil once ctx has ended.
func (a *app) serve(ctx context.Context, address string, handler http.Handler, login dashboardLogin) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", address)
	if err != nil {
		return fmt.Errorf("%w; choose another address with --listen HOST:PORT", err)
	}
	if !listener.Addr().(*net.TCPAddr).IP.IsLoopback() {
		a.notef("Warning: other machines can connect, and the password and messages are not encrypted. Use a TLS proxy.")
	}
	login.URL = "http://" + listener.Addr().String() + "/"
	t := table{{"Dashboard", login.URL}, {"User", login.User}, {"Password", cmp.Or(login.Password, "as in GOCAP_DASHBOARD_PASSWORD")}}
	if err := cmp.Or(a.print(login, t), a.out.Flush()); err != nil {
		return errors.Join(err, listener.Close())
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	if server.Shutdown(grace) != nil {
		err = server.Close()
	}
	<-served //nolint:errcheck // http.ErrServerClosed
	return err
}
