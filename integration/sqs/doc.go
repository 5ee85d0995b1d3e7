// Package sqs tests the SNS and SQS transport on the simulator moto.
package sqs
