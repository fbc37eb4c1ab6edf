apiVersion: gateway.networking.k8s.io/v1
date: "2026-12-30T02:47:57Z"
gatewayAPIChannel: standard
gatewayAPIVersion: v1.6.3
implementation:
  contact:
    - SECURITY.md
  organization: patina
  project: patina
  url: https://patina.example
  version: 0.3.0
kind: ConformanceReport
mode: default
profiles:
  - core:
      result: success
      statistics:
        Failed: 0
        Passed: 36
        Skipped: 0
    extended:
      result: success
      statistics:
        Failed: 0
        Passed: 15
        Skipped: 0
      supportedFeatures:
        - GatewayHTTPListenerIsolation
        - HTTPRouteBackendProtocolH2C
        - HTTPRouteBackendProtocolWebSocket
        - HTTPRouteBackendTimeout
        - HTTPRouteDestinationPortMatching
        - HTTPRouteHostRewrite
        - HTTPRouteMethodMatching
        - HTTPRouteNamedRouteRule
        - HTTPRoutePathRedirect
        - HTTPRoutePathRewrite
        - HTTPRoutePortRedirect
        - HTTPRouteQueryParamMatching
        - HTTPRouteRequestTimeout
        - HTTPRouteResponseHeaderModification
        - HTTPRouteSchemeRedirect
      unsupportedFeatures:
        - BackendTLSPolicy
        - BackendTLSPolicySANValidation
        - GatewayAddressEmpty
        - GatewayBackendClientCertificate
        - GatewayFrontendClientCertificateValidation
        - GatewayFrontendClientCertificateValidationInsecureFallback
        - GatewayHTTPSListenerDetectMisdirectedRequests
        - GatewayInfrastructure
        - GatewayPort8080
        - GatewayStaticAddresses
        - HTTPRoute303RedirectStatusCode
        - HTTPRoute307RedirectStatusCode
        - HTTPRoute308RedirectStatusCode
        - HTTPRouteBackendRequestHeaderModification
        - HTTPRouteCORS
        - HTTPRouteParentRefPort
        - HTTPRouteRequestMirror
        - HTTPRouteRequestMultipleMirrors
        - HTTPRouteRequestPercentageMirror
        - HTTPRouteRetry
        - HTTPRouteRetryBackendTimeout
        - HTTPRouteRetryConnectionError
        - ListenerSet
    name: GATEWAY-HTTP
    summary: Core tests succeeded. Extended tests succeeded.
  - core:
      result: success
      statistics:
        Failed: 0
        Passed: 14
        Skipped: 0
    name: GATEWAY-GRPC
    summary: Core tests succeeded.
