package rabbitmq

import (
	"errors"
	"fmt"
	"net"
	"strconv"

	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/address"
)

var (
	errURLForm   = errors.New("rabbitmq: URL is not an address such as amqps://user:password@host:5671/vhost")
	errHostsForm = errors.New("rabbitmq: Hosts has an entry that is not host:port; user and password belong in URL")
)

// normalizeAddress leaves one host in URL and the others in Hosts. It clears an invalid
// address, so that no part of it is dialed or shown.
func (c *Config) normalizeAddress() {
	listed, hostsErr := parseHosts(c.Hosts)
	c.Hosts = nil
	c.addressErr = errors.Join(c.splitURL(), hostsErr)
	c.Hosts = append(c.Hosts, listed...)
	if c.addressErr != nil {
		c.URL = ""
		c.Hosts = nil
	}
}

func (c *Config) splitURL() error {
	u, err := address.ParseURL(c.URL)
	if err != nil {
		return fmt.Errorf("%w: %w", errURLForm, err)
	}
	for i, host := range u.Hosts {
		uri, err := amqp091.ParseURI(u.WithHost(host))
		if err != nil { // it may quote the password
			return errURLForm
		}
		if i > 0 && host != "" {
			c.Hosts = append(c.Hosts, net.JoinHostPort(uri.Host, strconv.Itoa(uri.Port)))
		}
	}
	c.URL = u.WithHost(u.Hosts[0])
	c.ambiguous = u.Ambiguous
	return nil
}

func parseHosts(entries []string) (all []string, err error) {
	for _, entry := range entries {
		hosts, err := address.Hosts(entry)
		if err != nil {
			return nil, errHostsForm
		}
		for _, host := range hosts {
			if host == "" {
				continue
			}
			if _, _, err := net.SplitHostPort(host); err != nil {
				return nil, errHostsForm
			}
			all = append(all, host)
		}
	}
	return all, nil
}

// shownDestination is the destination for logs.
func (c Config) shownDestination() string {
	if c.ambiguous {
		return address.Hidden
	}
	return c.destination()
}
