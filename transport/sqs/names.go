package sqs

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	maxTopicName = 256
	maxQueueName = 80
	fifoSuffix   = ".fifo"
)

// topicName returns the name of the SNS topic that carries a topic.
func (t *Transport) topicName(topic string) string {
	topic = cmp.Or(t.cfg.Topic, topic)
	if t.version != "" {
		topic = t.version + "\x00" + topic // no topic has a NUL
	}
	return t.name(topic, maxTopicName)
}

func (t *Transport) queueName(group string) string { return t.name(group, maxQueueName) }

// name maps different texts to different names, except in CAP's layout.
func (t *Transport) name(text string, limit int) string {
	if t.cfg.DotNetCAP {
		return t.cfg.Prefix + strings.NewReplacer(".", "-", ":", "_").Replace(text)
	}
	escaped := broker.Escape(text, "_", func(b byte) bool { return b == '.' || b != '-' && broker.IsWordByte(b) })
	name := t.cfg.Prefix + strings.ReplaceAll(escaped, ".", "-")
	if limit -= len(fifoSuffix); len(name) > limit {
		tail := "_FF" + digest(text) // UTF-8 has no such byte
		name = name[:limit-len(tail)] + tail
	}
	return name + fifoSuffix
}

// checkName refuses a topic or group for which CAP's layout has no valid name.
func (t *Transport) checkName(kind, text string, limit int) error {
	if !t.cfg.DotNetCAP {
		return nil
	}
	name := t.name(text, limit)
	if len(name) > limit || strings.ContainsFunc(name, func(r rune) bool { return r > 'z' || !broker.IsWordByte(byte(r&0x7f)) }) {
		return fmt.Errorf("%s %q has no valid name in AWS; with Config.DotNetCAP, use up to %d ASCII letters, digits and . : - _", kind, text, limit-len(t.cfg.Prefix))
	}
	return nil
}

// digest returns 24 hexadecimal digits.
func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:12])
}

func (t *Transport) arn(service, name string) string {
	partition := "aws"
	for start, other := range map[string]string{
		"cn-": "aws-cn", "us-gov-": "aws-us-gov", "eusc-": "aws-eusc",
		"us-iso-": "aws-iso", "us-isob-": "aws-iso-b", "eu-isoe-": "aws-iso-e", "us-isof-": "aws-iso-f",
	} {
		if strings.HasPrefix(t.cfg.AWS.Region, start) {
			partition = other
		}
	}
	return strings.Join([]string{"arn", partition, service, t.cfg.AWS.Region, t.cfg.Account, name}, ":")
}
