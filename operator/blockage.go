package operator

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Blockage describes the published messages that wait behind unroutable ones with their ordering key.
type Blockage struct {
	Topic   string `json:"topic"`          // has no subscriber
	Waiting int    `json:"waiting"`        // messages of any topic that wait behind it
	More    bool   `json:"more,omitempty"` // Waiting is a lower bound
}

// Amount returns how many messages wait.
func (b Blockage) Amount() Amount { return Amount{Count: b.Waiting, More: b.More} }

// String describes the blockage, without the remedy.
func (b Blockage) String() string {
	return fmt.Sprintf("messages that wait behind topic %s, which has no subscriber: %s", b.Topic, b.Amount())
}

// Blockages adds up what the instances report, by topic.
func Blockages(instances []Instance) []Blockage {
	byTopic := map[string]Blockage{}
	for _, in := range instances {
		for _, b := range in.Blockages {
			sum := byTopic[b.Topic]
			byTopic[b.Topic] = Blockage{b.Topic, sum.Waiting + b.Waiting, sum.More || b.More}
		}
	}
	return slices.SortedFunc(maps.Values(byTopic), func(a, b Blockage) int { return strings.Compare(a.Topic, b.Topic) })
}
