package sqs

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/smithy-go"

	"github.com/capbus/gocap/transport/internal/broker"
)

// errorKind says what an error of AWS means for the transport.
type errorKind int

const (
	none            errorKind = iota
	outage                    // no answer, a fault of the service, or a state that passes
	throttled                 // over a quota of requests
	missing                   // no such topic or queue
	denied                    // a permission is missing
	unauthenticated           // the credentials are invalid
	invalid                   // the content of the request is at fault
	refused                   // for any other reason
)

func kindOf(err error) errorKind {
	if err == nil {
		return none
	}
	answer, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return outage
	}
	// The credentials provider calls other services, whose codes say nothing about a topic or queue.
	for cause := err; cause != nil; cause = errors.Unwrap(cause) {
		if op, ok := cause.(*smithy.OperationError); ok && op.ServiceID != "SNS" && op.ServiceID != "SQS" { //nolint:errorlint // each level is examined
			return outage
		}
	}
	switch strings.TrimPrefix(answer.ErrorCode(), "AWS.SimpleQueueService.") {
	case "Throttled", "Throttling", "ThrottlingException", "RequestThrottled", "KMSThrottling", "KmsThrottled":
		return throttled
	case "NotFound", "NonExistentQueue", "QueueDoesNotExist":
		return missing
	case "AuthorizationError", "AccessDenied", "AccessDeniedException":
		return denied
	case "InvalidClientTokenId", "UnrecognizedClientException", "SignatureDoesNotMatch", "InvalidSecurity", "MissingAuthenticationToken", "IncompleteSignature":
		return unauthenticated
	case "InvalidParameter", "InvalidParameterValue", "ParameterValueInvalid", "BatchRequestTooLong", "ReceiptHandleIsInvalid", "MessageNotInflight":
		return invalid
	case "ExpiredToken", "ExpiredTokenException", "RequestExpired", "RequestTimeout", "QueueDeletedRecently", "ConcurrentAccess", "UnknownError":
		return outage
	}
	var response interface{ HTTPStatusCode() int }
	if errors.As(err, &response) && response.HTTPStatusCode() >= http.StatusInternalServerError {
		return outage
	}
	return refused
}

// classify marks an error of the SDK that passes by itself, and adds the remedy to others.
func classify(err error) error {
	switch kindOf(err) {
	case outage, throttled:
		return broker.Unavailable(err)
	case denied:
		return fmt.Errorf("%w; grant the IAM policy in docs/sqs.md", err)
	case unauthenticated:
		return fmt.Errorf("%w; check the credentials of Config.AWS", err)
	default:
		return err
	}
}

// withoutRequestID is for the text of a risk, which the bus logs again whenever it changes.
func withoutRequestID(err error) error {
	response, ok := errors.AsType[*awshttp.ResponseError](err)
	if !ok {
		return err
	}
	return errors.New(strings.Replace(err.Error(), response.Error(), fmt.Sprint(response.Err), 1))
}

// sendError turns the error of a request into a result of Send.
func sendError(err error) error {
	switch kindOf(err) {
	case outage, unauthenticated:
		return broker.Unavailable(classify(err))
	case throttled:
		return broker.Throttled(err)
	default:
		return broker.Busy(classify(err))
	}
}

// exceptThrottling is a retryer that leaves throttling to the transport. The SDK would wait for
// seconds, and use up the quota of retries that it has for all requests.
type exceptThrottling struct{ aws.RetryerV2 }

func (r exceptThrottling) IsErrorRetryable(err error) bool {
	return kindOf(err) != throttled && r.RetryerV2.IsErrorRetryable(err)
}

func retrySQSExceptThrottling(o *awssqs.Options) {
	if retryer, ok := o.Retryer.(aws.RetryerV2); ok {
		o.Retryer = exceptThrottling{retryer}
	}
}

func retryExceptThrottling(o *sns.Options) {
	if retryer, ok := o.Retryer.(aws.RetryerV2); ok {
		o.Retryer = exceptThrottling{retryer}
	}
}

// The options of a request that must not delay messages.
func onceSNS(o *sns.Options)    { o.Retryer = aws.NopRetryer{} }
func onceSQS(o *awssqs.Options) { o.Retryer = aws.NopRetryer{} }

// entryError describes one failed entry of a batch.
func entryError(code, message *string) error {
	return &smithy.GenericAPIError{Code: aws.ToString(code), Message: aws.ToString(message)}
}
