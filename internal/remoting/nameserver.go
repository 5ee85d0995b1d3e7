package remoting

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// MaxQueues limits the queues of a topic on one broker.
const MaxQueues = 4096

const (
	permWrite = 2
	permRead  = 4
	masterID  = "0"
)

// Broker is a master with its replicas. In a route, it also has the numbers of the topic's usable queues.
type Broker struct {
	Name, Cluster           string
	Addr                    string // of the master; empty while there is none
	Replicas                int    // beside the master
	ReadQueues, WriteQueues int
}

type brokerData struct {
	BrokerName, Cluster string
	BrokerAddrs         map[string]string
}

func (d brokerData) broker() Broker {
	return Broker{Name: d.BrokerName, Cluster: d.Cluster, Addr: d.BrokerAddrs[masterID], Replicas: len(d.BrokerAddrs) - 1}
}

// Route returns the registered brokers that have a topic, sorted by name. It returns none for an unknown topic.
func (c *Conn) Route(ctx context.Context, topic string) ([]Broker, error) {
	response, err := c.Call(ctx, getRoute, Fields{"topic": topic}, nil)
	if Is(err, NoTopic) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return parseRoute(response.Body)
}

func parseRoute(body []byte) (brokers []Broker, _ error) {
	var route struct {
		BrokerDatas []brokerData
		QueueDatas  []struct {
			BrokerName                          string
			Perm, ReadQueueNums, WriteQueueNums int
		}
	}
	if err := parseJSON(body, &route); err != nil {
		return nil, err
	}
	byName := map[string]Broker{}
	for _, data := range route.BrokerDatas {
		byName[data.BrokerName] = data.broker()
	}
	for _, queues := range route.QueueDatas {
		if min(queues.ReadQueueNums, queues.WriteQueueNums) < 0 || max(queues.ReadQueueNums, queues.WriteQueueNums) > MaxQueues {
			return nil, fmt.Errorf("%w: the number of a broker's queues is not between 0 and %d", ErrMalformed, MaxQueues)
		}
		b := byName[queues.BrokerName]
		b.Name = queues.BrokerName
		if queues.Perm&permRead != 0 {
			b.ReadQueues = queues.ReadQueueNums
		}
		if queues.Perm&permWrite != 0 {
			b.WriteQueues = min(queues.WriteQueueNums, queues.ReadQueueNums) // nobody could read the others
		}
		brokers = append(brokers, b)
	}
	slices.SortFunc(brokers, func(a, b Broker) int { return strings.Compare(a.Name, b.Name) })
	return brokers, nil
}

// Brokers returns all registered brokers. A proxy does not support it.
func (c *Conn) Brokers(ctx context.Context) (brokers []Broker, _ error) {
	response, err := c.Call(ctx, getClusters, nil, nil)
	if err != nil {
		return nil, err
	}
	var clusters struct{ BrokerAddrTable map[string]brokerData }
	err = parseJSON(response.Body, &clusters)
	for _, data := range clusters.BrokerAddrTable {
		brokers = append(brokers, data.broker())
	}
	return brokers, err
}

// Value returns an entry of the name server's key-value store, or "". A proxy does not support it.
func (c *Conn) Value(ctx context.Context, namespace, key string) (string, error) {
	response, err := c.Call(ctx, getValue, Fields{"namespace": namespace, "key": key}, nil)
	if Is(err, NotFound) {
		return "", nil
	} else if err != nil {
		return "", err
	}
	return response.Fields["value"], nil
}

// SetValue stores an entry on this name server only.
func (c *Conn) SetValue(ctx context.Context, namespace, key, value string) error {
	_, err := c.Call(ctx, putValue, Fields{"namespace": namespace, "key": key, "value": value}, nil)
	return err
}

var numericKey = regexp.MustCompile(`([{,])(-?\d+):`)

// parseJSON accepts keys that are numbers without quotes, as RocketMQ writes them.
func parseJSON(body []byte, target any) error {
	if !json.Valid(body) {
		body = numericKey.ReplaceAll(body, []byte(`$1"$2":`))
	}
	if err := json.Unmarshal(body, target); err != nil {
		return fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	return nil
}
