"""How each client tells its application that it was refused, as regular expressions for its standard error."""

from typing import NamedTuple


class Errors(NamedTuple):
    login: str
    certificate: str
    topic: str


ERRORS = {
    "kcat": Errors("Authentication failure", "alert", "Topic authorization failed"),
    "confluent-kafka": Errors("code=_AUTHENTICATION", "alert", "code=TOPIC_AUTHORIZATION_FAILED"),
    # It drops an answer that it reads together with the end of the connection.
    "kafka-python": Errors("SaslAuthenticationFailedError|socket disconnected", "ALERT", "TopicAuthorizationFailedError"),
    "aiokafka": Errors("SaslAuthenticationFailed", "ALERT|Connection at .* closed", "TopicAuthorizationFailedError"),
    "java": Errors("SaslAuthenticationException", "SslAuthenticationException", "TopicAuthorizationException"),
    "franz-go": Errors("SASL_AUTHENTICATION_FAILED", "remote error: tls", "TOPIC_AUTHORIZATION_FAILED"),
    "platformatic": Errors("AuthenticationError", "ALERT|Connection closed", "TOPIC_AUTHORIZATION_FAILED"),
    "kafkajs": Errors("KafkaJSSASLAuthenticationError", "alert", "TOPIC_AUTHORIZATION_FAILED"),
}

# The broker refuses a token in the two steps of RFC 7628. These clients don't follow it to the second, which has the error.
TOKEN_ERRORS = {
    "aiokafka": "Unable to bootstrap",
    "franz-go": "unexpected data in oauth response",
    "platformatic": "Connection closed",
    "kafkajs": "KafkaJSConnectionClosedError",
}
