# Stands in for the AWS CLI: aws secretsmanager get-secret-value|put-secret-value --secret-id NAME …
aws() {
  case "$1 $2 $3 ${*:5}" in
    "secretsmanager get-secret-value --secret-id --query SecretString --output text")
      jq -n --arg SecretId "$4" '{$SecretId}' | secrets_manager GetSecretValue | jq -r .SecretString ;;
    "secretsmanager put-secret-value --secret-id --secret-string file:///dev/stdin")
      jq -Rs --arg SecretId "$4" --arg ClientRequestToken "$(openssl rand -hex 16)" '{$SecretId, $ClientRequestToken, SecretString: .}' |
        secrets_manager PutSecretValue ;;
    *) echo "there is no stand-in for aws $*" >&2 && return 1 ;;
  esac
}

secrets_manager() {
  curl -fsS --aws-sigv4 "aws:amz:$AWS_REGION:secretsmanager" --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
    -H "x-amz-target: secretsmanager.$1" -H "content-type: application/x-amz-json-1.1" -d @- "$AWS_ENDPOINT_URL"
}
