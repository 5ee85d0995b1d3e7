package remoting

import (
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

// Ping checks that a broker responds, and accepts the credentials. It unregisters a producer that does not
// exist, which every user may do. After a heartbeat, the broker would close the connection unless more followed.
func (c *Conn) Ping(ctx context.Context) error {
	_, err := c.Call(ctx, unregister, Fields{"producerGroup": "gocap", "clientID": "gocap"}, nil)
	return err
}

// Settings returns a broker's configuration, which needs an administrator's permission.
func (c *Conn) Settings(ctx context.Context) (map[string]string, error) {
	response, err := c.Call(ctx, getBrokerConfig, nil, nil)
	if err != nil {
		return nil, err
	}
	settings := map[string]string{}
	for line := range strings.Lines(string(response.Body)) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		settings[name] = value
	}
	return settings, nil
}

// CreateTopic creates a topic on one broker, or replaces its settings.
func (c *Conn) CreateTopic(ctx context.Context, topic string, queues int) error {
	_, err := c.Call(ctx, createTopic, Fields{
		"topic": topic, "defaultTopic": topic, "readQueueNums": strconv.Itoa(queues), "writeQueueNums": strconv.Itoa(queues),
		"perm": strconv.Itoa(permRead | permWrite), "topicFilterType": "SINGLE_TAG", "order": "false", "attributes": "+message.type=NORMAL",
	}, nil)
	return err
}

// Join makes the connection a member of a group, until it closes or has not repeated the call for two minutes.
func (c *Conn) Join(ctx context.Context, group, member string, topics []string) error {
	type object = map[string]any
	subscriptions := make([]object, len(topics))
	for i, topic := range topics {
		subscriptions[i] = object{"topic": topic, "subString": "*", "expressionType": "TAG", "subVersion": 0}
	}
	body, err := json.Marshal(object{"clientID": member, "consumerDataSet": []object{{
		"groupName": group, "consumeType": "CONSUME_PASSIVELY", "messageModel": "CLUSTERING",
		"consumeFromWhere": "CONSUME_FROM_FIRST_OFFSET", "subscriptionDataSet": subscriptions,
	}}})
	if err == nil {
		_, err = c.Call(ctx, heartbeat, nil, body)
	}
	return err
}

// Leave reverses Join.
func (c *Conn) Leave(ctx context.Context, group, member string) error {
	_, err := c.Call(ctx, unregister, Fields{"consumerGroup": group, "clientID": member}, nil)
	return err
}

// Members returns the sorted, distinct ids of a group's members.
func (c *Conn) Members(ctx context.Context, group string) ([]string, error) {
	response, err := c.Call(ctx, listConsumers, Fields{"consumerGroup": group}, nil)
	if Is(err, SystemError) { // there is no other code for an empty group
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	var list struct{ ConsumerIDList []string }
	err = parseJSON(response.Body, &list)
	slices.Sort(list.ConsumerIDList)
	return slices.Compact(list.ConsumerIDList), err
}
