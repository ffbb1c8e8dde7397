"""Performs the Secrets Manager actions on standard input with boto3, and prints each response."""

import base64
import json
import sys

import boto3  # type: ignore[import-not-found]
import botocore  # type: ignore[import-not-found]


def encode(value: object) -> str:
    """Returns binary data as base64, and a date as a string."""
    return base64.b64encode(value).decode() if isinstance(value, bytes) else str(value)


client = boto3.client("secretsmanager")
for line in sys.stdin:
    action, text = line.split(" ", 1)
    parameters = json.loads(text)
    if "SecretBinary" in parameters:
        parameters["SecretBinary"] = base64.b64decode(parameters["SecretBinary"])
    try:
        response = getattr(client, botocore.xform_name(action))(**parameters)
    except client.exceptions.ClientError as error:
        response = {"Error": error.response["Error"]["Code"]}
    print(json.dumps(response, default=encode))
