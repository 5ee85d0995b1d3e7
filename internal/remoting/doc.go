// Package remoting is a client for the remoting protocol of Apache RocketMQ: its frames, connections,
// requests and message formats. Package transport/rocketmq decides what to ask.
//
// It imports nothing of gocap. It stands outside transport/rocketmq because the module integration imports it.
package remoting
