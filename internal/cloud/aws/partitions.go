package aws

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// partition is a group of regions with its own accounts and domain.
type partition struct {
	// prefix begins the names of its regions, and iamRegion has its only IAM endpoint.
	prefix, domain, iamRegion string
	// iamHost is set if the name of that endpoint lacks the region.
	iamHost string
}

var partitions = []partition{
	{"cn-", "amazonaws.com.cn", "cn-north-1", ""},
	{"eusc-", "amazonaws.eu", "eusc-de-east-1", ""},
	{"eu-isoe-", "cloud.adc-e.uk", "eu-isoe-west-1", ""},
	{"us-gov-", "amazonaws.com", "us-gov-west-1", "iam.us-gov.amazonaws.com"},
	{"us-iso-", "c2s.ic.gov", "us-iso-east-1", ""},
	{"us-isob-", "sc2s.sgov.gov", "us-isob-east-1", ""},
	{"us-isof-", "csp.hci.ic.gov", "us-isof-south-1", ""},
	{"", "amazonaws.com", "us-east-1", "iam.amazonaws.com"},
}

func partitionOf(region string) partition {
	return partitions[slices.IndexFunc(partitions, func(p partition) bool { return strings.HasPrefix(region, p.prefix) })]
}

// regionName excludes names such as "s3-us-west-2", below which customers own host names.
var regionName = lazyregexp.New(`^([a-z]{2}(-gov)?|us-iso[bf]?|eu-isoe|eusc-[a-z]{2})-[a-z]{4,12}-\d{1,2}$`)

// IsRegion reports whether a string has the form of a region.
func IsRegion(text string) bool { return regionName.MatchString(text) }

// Endpoint returns the public endpoint of a service.
func Endpoint(service, region string) string {
	return "https://" + service + "." + region + "." + partitionOf(region).domain
}
