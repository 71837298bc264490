// The protobuf fields of Kubernetes (k8s.io/api v0.38.0). scripts/kubernetes_fields.py writes this file.
//
// Each field of a message is number:name:type. The default type is a string. [] is a list, and {} a map.
// A field with ! is shown even if it is empty. The fields of a field without a name belong to its parent.

export const FIELDS = `
admissionregistration/v1.ApplyConfiguration 1:expression
admissionregistration/v1.AuditAnnotation 1:key! 2:valueExpression!
admissionregistration/v1.ExpressionWarning 2:fieldRef! 3:warning!
admissionregistration/v1.JSONPatch 1:expression
admissionregistration/v1.MatchCondition 1:name! 2:expression!
admissionregistration/v1.MatchResources 1:namespaceSelector!:meta/v1.LabelSelector
  2:objectSelector!:meta/v1.LabelSelector 3:resourceRules:[]NamedRuleWithOperations
  4:excludeResourceRules:[]NamedRuleWithOperations 7:matchPolicy!
admissionregistration/v1.MutatingAdmissionPolicy 1:metadata:meta/v1.ObjectMeta
  2:spec:MutatingAdmissionPolicySpec
admissionregistration/v1.MutatingAdmissionPolicyBinding 1:metadata:meta/v1.ObjectMeta
  2:spec:MutatingAdmissionPolicyBindingSpec
admissionregistration/v1.MutatingAdmissionPolicyBindingSpec 1:policyName 2:paramRef!:ParamRef
  3:matchResources!:MatchResources
admissionregistration/v1.MutatingAdmissionPolicySpec 1:paramKind!:ParamKind 2:matchConstraints!:MatchResources
  3:variables:[]Variable 4:mutations:[]Mutation 5:failurePolicy! 6:matchConditions:[]MatchCondition
  7:reinvocationPolicy
admissionregistration/v1.MutatingWebhook 1:name! 2:clientConfig!:WebhookClientConfig
  3:rules:[]RuleWithOperations 4:failurePolicy! 9:matchPolicy! 5:namespaceSelector!:meta/v1.LabelSelector
  11:objectSelector!:meta/v1.LabelSelector 6:sideEffects! 7:timeoutSeconds!:int 8:admissionReviewVersions:[]
  10:reinvocationPolicy! 12:matchConditions:[]MatchCondition
admissionregistration/v1.MutatingWebhookConfiguration 1:metadata:meta/v1.ObjectMeta
  2:webhooks:[]MutatingWebhook
admissionregistration/v1.Mutation 2:patchType! 3:applyConfiguration!:ApplyConfiguration 4:jsonPatch!:JSONPatch
admissionregistration/v1.NamedRuleWithOperations 1:resourceNames:[] 2::RuleWithOperations
admissionregistration/v1.ParamKind 1:apiVersion 2:kind
admissionregistration/v1.ParamRef 1:name 2:namespace 3:selector!:meta/v1.LabelSelector
  4:parameterNotFoundAction!
admissionregistration/v1.Rule 1:apiGroups:[] 2:apiVersions:[] 3:resources:[] 4:scope!
admissionregistration/v1.RuleWithOperations 1:operations:[] 2::Rule
admissionregistration/v1.ServiceReference 1:namespace! 2:name! 3:path! 4:port!:int
admissionregistration/v1.TypeChecking 1:expressionWarnings:[]ExpressionWarning
admissionregistration/v1.ValidatingAdmissionPolicy 1:metadata:meta/v1.ObjectMeta
  2:spec:ValidatingAdmissionPolicySpec 3:status:ValidatingAdmissionPolicyStatus
admissionregistration/v1.ValidatingAdmissionPolicyBinding 1:metadata:meta/v1.ObjectMeta
  2:spec:ValidatingAdmissionPolicyBindingSpec
admissionregistration/v1.ValidatingAdmissionPolicyBindingSpec 1:policyName 2:paramRef!:ParamRef
  3:matchResources!:MatchResources 4:validationActions:[]
admissionregistration/v1.ValidatingAdmissionPolicySpec 1:paramKind!:ParamKind
  2:matchConstraints!:MatchResources 3:validations:[]Validation 4:failurePolicy!
  5:auditAnnotations:[]AuditAnnotation 6:matchConditions:[]MatchCondition 7:variables:[]Variable
admissionregistration/v1.ValidatingAdmissionPolicyStatus 1:observedGeneration:int 2:typeChecking!:TypeChecking
  3:conditions:[]meta/v1.Condition
admissionregistration/v1.ValidatingWebhook 1:name! 2:clientConfig!:WebhookClientConfig
  3:rules:[]RuleWithOperations 4:failurePolicy! 9:matchPolicy! 5:namespaceSelector!:meta/v1.LabelSelector
  10:objectSelector!:meta/v1.LabelSelector 6:sideEffects! 7:timeoutSeconds!:int 8:admissionReviewVersions:[]
  11:matchConditions:[]MatchCondition
admissionregistration/v1.ValidatingWebhookConfiguration 1:metadata:meta/v1.ObjectMeta
  2:webhooks:[]ValidatingWebhook
admissionregistration/v1.Validation 1:expression! 2:message 3:reason! 4:messageExpression
admissionregistration/v1.Variable 1:name! 2:expression!
admissionregistration/v1.WebhookClientConfig 3:url! 1:service!:ServiceReference 2:caBundle:bytes
apps/v1.ControllerRevision 1:metadata:meta/v1.ObjectMeta 2:data!:RawExtension 3:revision!:int
apps/v1.DaemonSet 1:metadata:meta/v1.ObjectMeta 2:spec:DaemonSetSpec 3:status:DaemonSetStatus
apps/v1.DaemonSetCondition 1:type! 2:status! 3:lastTransitionTime:Time 4:reason 5:message
apps/v1.DaemonSetSpec 1:selector!:meta/v1.LabelSelector 2:template!:core/v1.PodTemplateSpec
  3:updateStrategy:DaemonSetUpdateStrategy 4:minReadySeconds:int 6:revisionHistoryLimit!:int
apps/v1.DaemonSetStatus 1:currentNumberScheduled!:int 2:numberMisscheduled!:int 3:desiredNumberScheduled!:int
  4:numberReady!:int 5:observedGeneration:int 6:updatedNumberScheduled:int 7:numberAvailable:int
  8:numberUnavailable:int 9:collisionCount!:int 10:conditions:[]DaemonSetCondition
apps/v1.DaemonSetUpdateStrategy 1:type 2:rollingUpdate!:RollingUpdateDaemonSet
apps/v1.Deployment 1:metadata:meta/v1.ObjectMeta 2:spec:DeploymentSpec 3:status:DeploymentStatus
apps/v1.DeploymentCondition 1:type! 2:status! 6:lastUpdateTime:Time 7:lastTransitionTime:Time 4:reason
  5:message
apps/v1.DeploymentSchedulingConfiguration 1:schedulingPolicy!:scheduling/v1.WorkloadPodGroupSchedulingPolicy
  2:schedulingConstraints!:scheduling/v1.WorkloadPodGroupSchedulingConstraints
  3:disruptionMode!:scheduling/v1.WorkloadPodGroupDisruptionMode
  4:resourceClaims:[]scheduling/v1.WorkloadPodGroupResourceClaim
apps/v1.DeploymentSpec 1:replicas!:int 2:selector!:meta/v1.LabelSelector 3:template!:core/v1.PodTemplateSpec
  4:strategy:DeploymentStrategy 5:minReadySeconds:int 6:revisionHistoryLimit!:int 7:paused:bool
  9:progressDeadlineSeconds!:int 10:scheduling!:DeploymentSchedulingConfiguration
apps/v1.DeploymentStatus 1:observedGeneration:int 2:replicas:int 3:updatedReplicas:int 7:readyReplicas:int
  4:availableReplicas:int 5:unavailableReplicas:int 9:terminatingReplicas!:int
  6:conditions:[]DeploymentCondition 8:collisionCount!:int
apps/v1.DeploymentStrategy 1:type 2:rollingUpdate!:RollingUpdateDeployment
apps/v1.ReplicaSet 1:metadata:meta/v1.ObjectMeta 2:spec:ReplicaSetSpec 3:status:ReplicaSetStatus
apps/v1.ReplicaSetCondition 1:type! 2:status! 3:lastTransitionTime:Time 4:reason 5:message
apps/v1.ReplicaSetSpec 1:replicas!:int 4:minReadySeconds:int 2:selector!:meta/v1.LabelSelector
  3:template:core/v1.PodTemplateSpec
apps/v1.ReplicaSetStatus 1:replicas!:int 2:fullyLabeledReplicas:int 4:readyReplicas:int
  5:availableReplicas:int 7:terminatingReplicas!:int 3:observedGeneration:int
  6:conditions:[]ReplicaSetCondition
apps/v1.RollingUpdateDaemonSet 1:maxUnavailable!:IntOrString 2:maxSurge!:IntOrString
apps/v1.RollingUpdateDeployment 1:maxUnavailable!:IntOrString 2:maxSurge!:IntOrString
apps/v1.RollingUpdateStatefulSetStrategy 1:partition!:int 2:maxUnavailable!:IntOrString
apps/v1.StatefulSet 1:metadata:meta/v1.ObjectMeta 2:spec:StatefulSetSpec 3:status:StatefulSetStatus
apps/v1.StatefulSetCondition 1:type! 2:status! 3:lastTransitionTime:Time 4:reason 5:message
apps/v1.StatefulSetOrdinals 1:start!:int
apps/v1.StatefulSetPersistentVolumeClaimRetentionPolicy 1:whenDeleted 2:whenScaled
apps/v1.StatefulSetSpec 1:replicas!:int 2:selector!:meta/v1.LabelSelector 3:template!:core/v1.PodTemplateSpec
  4:volumeClaimTemplates:[]core/v1.PersistentVolumeClaim 5:serviceName! 6:podManagementPolicy
  7:updateStrategy:StatefulSetUpdateStrategy 8:revisionHistoryLimit!:int 9:minReadySeconds:int
  10:persistentVolumeClaimRetentionPolicy!:StatefulSetPersistentVolumeClaimRetentionPolicy
  11:ordinals!:StatefulSetOrdinals
apps/v1.StatefulSetStatus 1:observedGeneration:int 2:replicas!:int 3:readyReplicas:int 4:currentReplicas:int
  5:updatedReplicas:int 6:currentRevision 7:updateRevision 9:collisionCount!:int
  10:conditions:[]StatefulSetCondition 11:availableReplicas!:int
apps/v1.StatefulSetUpdateStrategy 1:type 2:rollingUpdate!:RollingUpdateStatefulSetStrategy
autoscaling/v1.CrossVersionObjectReference 1:kind! 2:name! 3:apiVersion
autoscaling/v1.HorizontalPodAutoscaler 1:metadata:meta/v1.ObjectMeta 2:spec:HorizontalPodAutoscalerSpec
  3:status:HorizontalPodAutoscalerStatus
autoscaling/v1.HorizontalPodAutoscalerSpec 1:scaleTargetRef!:CrossVersionObjectReference 2:minReplicas!:int
  3:maxReplicas!:int 4:targetCPUUtilizationPercentage!:int
autoscaling/v1.HorizontalPodAutoscalerStatus 1:observedGeneration!:int 2:lastScaleTime!:Time
  3:currentReplicas!:int 4:desiredReplicas!:int 5:currentCPUUtilizationPercentage!:int
autoscaling/v1.Scale 1:metadata:meta/v1.ObjectMeta 2:spec:ScaleSpec 3:status:ScaleStatus
autoscaling/v1.ScaleSpec 1:replicas:int
autoscaling/v1.ScaleStatus 1:replicas!:int 2:selector
autoscaling/v2.ContainerResourceMetricSource 1:name! 2:target!:MetricTarget 3:container!
autoscaling/v2.ContainerResourceMetricStatus 1:name! 2:current!:MetricValueStatus 3:container!
autoscaling/v2.CrossVersionObjectReference 1:kind! 2:name! 3:apiVersion
autoscaling/v2.ExternalMetricSource 1:metric!:MetricIdentifier 2:target!:MetricTarget
autoscaling/v2.ExternalMetricStatus 1:metric!:MetricIdentifier 2:current!:MetricValueStatus
autoscaling/v2.HPAScalingPolicy 1:type! 2:value!:int 3:periodSeconds!:int
autoscaling/v2.HPAScalingRules 3:stabilizationWindowSeconds!:int 1:selectPolicy! 2:policies:[]HPAScalingPolicy
  4:tolerance!:Quantity
autoscaling/v2.HorizontalPodAutoscaler 1:metadata:meta/v1.ObjectMeta 2:spec:HorizontalPodAutoscalerSpec
  3:status:HorizontalPodAutoscalerStatus
autoscaling/v2.HorizontalPodAutoscalerBehavior 1:scaleUp!:HPAScalingRules 2:scaleDown!:HPAScalingRules
autoscaling/v2.HorizontalPodAutoscalerCondition 1:type! 2:status! 3:lastTransitionTime:Time 4:reason 5:message
  6:observedGeneration!:int
autoscaling/v2.HorizontalPodAutoscalerSpec 1:scaleTargetRef!:CrossVersionObjectReference 2:minReplicas!:int
  3:maxReplicas!:int 4:metrics:[]MetricSpec 5:behavior!:HorizontalPodAutoscalerBehavior
autoscaling/v2.HorizontalPodAutoscalerStatus 1:observedGeneration!:int 2:lastScaleTime!:Time
  3:currentReplicas:int 4:desiredReplicas!:int 5:currentMetrics:[]MetricStatus
  6:conditions:[]HorizontalPodAutoscalerCondition
autoscaling/v2.MetricIdentifier 1:name! 2:selector!:meta/v1.LabelSelector
autoscaling/v2.MetricSpec 1:type! 2:object!:ObjectMetricSource 3:pods!:PodsMetricSource
  4:resource!:ResourceMetricSource 7:containerResource!:ContainerResourceMetricSource
  5:external!:ExternalMetricSource
autoscaling/v2.MetricStatus 1:type! 2:object!:ObjectMetricStatus 3:pods!:PodsMetricStatus
  4:resource!:ResourceMetricStatus 7:containerResource!:ContainerResourceMetricStatus
  5:external!:ExternalMetricStatus
autoscaling/v2.MetricTarget 1:type! 2:value!:Quantity 3:averageValue!:Quantity 4:averageUtilization!:int
autoscaling/v2.MetricValueStatus 1:value!:Quantity 2:averageValue!:Quantity 3:averageUtilization!:int
autoscaling/v2.ObjectMetricSource 1:describedObject!:CrossVersionObjectReference 2:target!:MetricTarget
  3:metric!:MetricIdentifier
autoscaling/v2.ObjectMetricStatus 1:metric!:MetricIdentifier 2:current!:MetricValueStatus
  3:describedObject!:CrossVersionObjectReference
autoscaling/v2.PodsMetricSource 1:metric!:MetricIdentifier 2:target!:MetricTarget
autoscaling/v2.PodsMetricStatus 1:metric!:MetricIdentifier 2:current!:MetricValueStatus
autoscaling/v2.ResourceMetricSource 1:name! 2:target!:MetricTarget
autoscaling/v2.ResourceMetricStatus 1:name! 2:current!:MetricValueStatus
batch/v1.CronJob 1:metadata:meta/v1.ObjectMeta 2:spec:CronJobSpec 3:status:CronJobStatus
batch/v1.CronJobSpec 1:schedule! 8:timeZone! 2:startingDeadlineSeconds!:int 3:concurrencyPolicy
  4:suspend!:bool 5:jobTemplate!:JobTemplateSpec 6:successfulJobsHistoryLimit!:int
  7:failedJobsHistoryLimit!:int
batch/v1.CronJobStatus 1:active:[]core/v1.ObjectReference 4:lastScheduleTime!:Time 5:lastSuccessfulTime!:Time
batch/v1.Job 1:metadata:meta/v1.ObjectMeta 2:spec:JobSpec 3:status:JobStatus
batch/v1.JobCondition 1:type! 2:status! 3:lastProbeTime:Time 4:lastTransitionTime:Time 5:reason 6:message
batch/v1.JobSchedulingConfiguration 1:schedulingPolicy!:scheduling/v1.WorkloadPodGroupSchedulingPolicy
  2:schedulingConstraints!:scheduling/v1.WorkloadPodGroupSchedulingConstraints
  3:disruptionMode!:scheduling/v1.WorkloadPodGroupDisruptionMode
  4:resourceClaims:[]scheduling/v1.WorkloadPodGroupResourceClaim
batch/v1.JobSpec 1:parallelism!:int 2:completions!:int 3:activeDeadlineSeconds!:int
  11:podFailurePolicy!:PodFailurePolicy 16:successPolicy!:SuccessPolicy 7:backoffLimit!:int
  12:backoffLimitPerIndex!:int 13:maxFailedIndexes!:int 4:selector!:meta/v1.LabelSelector
  5:manualSelector!:bool 6:template!:core/v1.PodTemplateSpec 8:ttlSecondsAfterFinished!:int 9:completionMode!
  10:suspend!:bool 14:podReplacementPolicy! 15:managedBy! 17:scheduling!:JobSchedulingConfiguration
batch/v1.JobStatus 1:conditions:[]JobCondition 2:startTime!:Time 3:completionTime!:Time 4:active:int
  5:succeeded:int 6:failed:int 11:terminating!:int 7:completedIndexes 10:failedIndexes!
  8:uncountedTerminatedPods!:UncountedTerminatedPods 9:ready!:int
batch/v1.JobTemplateSpec 1:metadata:meta/v1.ObjectMeta 2:spec:JobSpec
batch/v1.PodFailurePolicy 1:rules:[]PodFailurePolicyRule
batch/v1.PodFailurePolicyOnExitCodesRequirement 1:containerName! 2:operator! 3:values:[]int
batch/v1.PodFailurePolicyOnPodConditionsPattern 1:type! 2:status!
batch/v1.PodFailurePolicyRule 1:action! 2:onExitCodes!:PodFailurePolicyOnExitCodesRequirement
  3:onPodConditions:[]PodFailurePolicyOnPodConditionsPattern 4:name!
batch/v1.SuccessPolicy 1:rules:[]SuccessPolicyRule
batch/v1.SuccessPolicyRule 1:succeededIndexes! 2:succeededCount!:int
batch/v1.UncountedTerminatedPods 1:succeeded:[] 2:failed:[]
certificates/v1.CertificateSigningRequest 1:metadata:meta/v1.ObjectMeta 2:spec!:CertificateSigningRequestSpec
  3:status:CertificateSigningRequestStatus
certificates/v1.CertificateSigningRequestCondition 1:type! 6:status! 2:reason 3:message 4:lastUpdateTime:Time
  5:lastTransitionTime:Time
certificates/v1.CertificateSigningRequestSpec 1:request!:bytes 7:signerName! 8:expirationSeconds!:int
  5:usages:[] 2:username 3:uid 4:groups:[] 6:extra:{}ExtraValue
certificates/v1.CertificateSigningRequestStatus 1:conditions:[]CertificateSigningRequestCondition
  2:certificate:bytes
certificates/v1.ClusterTrustBundle 1:metadata:meta/v1.ObjectMeta 2:spec!:ClusterTrustBundleSpec
certificates/v1.ClusterTrustBundleSpec 1:signerName 2:trustBundle!
certificates/v1.PodCertificateRequest 1:metadata:meta/v1.ObjectMeta 2:spec!:PodCertificateRequestSpec
  3:status:PodCertificateRequestStatus
certificates/v1.PodCertificateRequestSpec 1:signerName! 2:podName! 3:podUID! 4:serviceAccountName!
  5:serviceAccountUID! 6:nodeName! 7:nodeUID! 8:maxExpirationSeconds!:int 12:stubPKCS10Request!:bytes
  11:unverifiedUserAnnotations:{}
certificates/v1.PodCertificateRequestStatus 1:conditions:[]meta/v1.Condition 2:certificateChain
  4:notBefore!:Time 5:beginRefreshAt!:Time 6:notAfter!:Time
coordination/v1.Lease 1:metadata:meta/v1.ObjectMeta 2:spec:LeaseSpec
coordination/v1.LeaseSpec 1:holderIdentity! 2:leaseDurationSeconds!:int 3:acquireTime!:MicroTime
  4:renewTime!:MicroTime 5:leaseTransitions!:int 6:strategy! 7:preferredHolder!
core/v1.AWSElasticBlockStoreVolumeSource 1:volumeID! 2:fsType 3:partition:int 4:readOnly:bool
core/v1.Affinity 1:nodeAffinity!:NodeAffinity 2:podAffinity!:PodAffinity 3:podAntiAffinity!:PodAntiAffinity
core/v1.AppArmorProfile 1:type! 2:localhostProfile!
core/v1.AttachedVolume 1:name! 2:devicePath!
core/v1.AzureDiskVolumeSource 1:diskName! 2:diskURI! 3:cachingMode! 4:fsType! 5:readOnly!:bool 6:kind!
core/v1.AzureFilePersistentVolumeSource 1:secretName! 2:shareName! 3:readOnly:bool 4:secretNamespace!
core/v1.AzureFileVolumeSource 1:secretName! 2:shareName! 3:readOnly:bool
core/v1.Binding 1:metadata:meta/v1.ObjectMeta 2:target!:ObjectReference
core/v1.CSIPersistentVolumeSource 1:driver! 2:volumeHandle! 3:readOnly:bool 4:fsType 5:volumeAttributes:{}
  6:controllerPublishSecretRef!:SecretReference 7:nodeStageSecretRef!:SecretReference
  8:nodePublishSecretRef!:SecretReference 9:controllerExpandSecretRef!:SecretReference
  10:nodeExpandSecretRef!:SecretReference
core/v1.CSIVolumeSource 1:driver! 2:readOnly!:bool 3:fsType! 4:volumeAttributes:{}
  5:nodePublishSecretRef!:LocalObjectReference
core/v1.Capabilities 1:add:[] 2:drop:[]
core/v1.CephFSPersistentVolumeSource 1:monitors:[] 2:path 3:user 4:secretFile 5:secretRef!:SecretReference
  6:readOnly:bool
core/v1.CephFSVolumeSource 1:monitors:[] 2:path 3:user 4:secretFile 5:secretRef!:LocalObjectReference
  6:readOnly:bool
core/v1.CgroupOptions 1:mountMode!
core/v1.CinderPersistentVolumeSource 1:volumeID! 2:fsType 3:readOnly:bool 4:secretRef!:SecretReference
core/v1.CinderVolumeSource 1:volumeID! 2:fsType 3:readOnly:bool 4:secretRef!:LocalObjectReference
core/v1.ClientIPConfig 1:timeoutSeconds!:int
core/v1.ClusterTrustBundleProjection 1:name! 2:signerName! 3:labelSelector!:meta/v1.LabelSelector
  5:optional!:bool 4:path! 6:user!:int
core/v1.ComponentCondition 1:type! 2:status! 3:message 4:error
core/v1.ComponentStatus 1:metadata:meta/v1.ObjectMeta 2:conditions:[]ComponentCondition
core/v1.ConfigMap 1:metadata:meta/v1.ObjectMeta 4:immutable!:bool 2:data:{} 3:binaryData:{}bytes
core/v1.ConfigMapEnvSource 1::LocalObjectReference 2:optional!:bool
core/v1.ConfigMapKeySelector 1::LocalObjectReference 2:key! 3:optional!:bool
core/v1.ConfigMapNodeConfigSource 1:namespace! 2:name! 3:uid 4:resourceVersion 5:kubeletConfigKey!
core/v1.ConfigMapProjection 1::LocalObjectReference 2:items:[]KeyToPath 4:optional!:bool
core/v1.ConfigMapVolumeSource 1::LocalObjectReference 2:items:[]KeyToPath 3:defaultMode!:int 4:optional!:bool
  5:defaultUser!:int
core/v1.Container 1:name! 2:image 3:command:[] 4:args:[] 5:workingDir 6:ports:[]ContainerPort
  19:envFrom:[]EnvFromSource 7:env:[]EnvVar 8:resources:ResourceRequirements
  23:resizePolicy:[]ContainerResizePolicy 24:restartPolicy! 25:restartPolicyRules:[]ContainerRestartRule
  9:volumeMounts:[]VolumeMount 21:volumeDevices:[]VolumeDevice 10:livenessProbe!:Probe
  11:readinessProbe!:Probe 22:startupProbe!:Probe 12:lifecycle!:Lifecycle 13:terminationMessagePath
  20:terminationMessagePolicy 14:imagePullPolicy 15:securityContext!:SecurityContext
  26:hostCgroupNamespace!:bool 16:stdin:bool 17:stdinOnce:bool 18:tty:bool
core/v1.ContainerExtendedResourceRequest 1:containerName! 2:resourceName! 3:requestName!
core/v1.ContainerImage 1:names:[] 2:sizeBytes:int
core/v1.ContainerPort 1:name 2:hostPort:int 3:containerPort!:int 4:protocol 5:hostIP
core/v1.ContainerResizePolicy 1:resourceName! 2:restartPolicy!
core/v1.ContainerRestartRule 1:action 2:exitCodes!:ContainerRestartRuleOnExitCodes
core/v1.ContainerRestartRuleOnExitCodes 1:operator 2:values:[]int
core/v1.ContainerState 1:waiting!:ContainerStateWaiting 2:running!:ContainerStateRunning
  3:terminated!:ContainerStateTerminated
core/v1.ContainerStateRunning 1:startedAt:Time
core/v1.ContainerStateTerminated 1:exitCode!:int 2:signal:int 3:reason 4:message 5:startedAt:Time
  6:finishedAt:Time 7:containerID
core/v1.ContainerStateWaiting 1:reason 2:message
core/v1.ContainerStatus 1:name! 2:state:ContainerState 3:lastState:ContainerState 4:ready!:bool
  5:restartCount!:int 6:image! 7:imageID! 8:containerID 9:started!:bool 10:allocatedResources:{}Quantity
  11:resources!:ResourceRequirements 12:volumeMounts:[]VolumeMountStatus 13:user!:ContainerUser
  14:allocatedResourcesStatus:[]ResourceStatus 15:stopSignal!
core/v1.ContainerUser 1:linux!:LinuxContainerUser
core/v1.DaemonEndpoint 1:Port!:int
core/v1.DownwardAPIProjection 1:items:[]DownwardAPIVolumeFile
core/v1.DownwardAPIVolumeFile 1:path! 2:fieldRef!:ObjectFieldSelector
  3:resourceFieldRef!:ResourceFieldSelector 4:mode!:int 5:user!:int
core/v1.DownwardAPIVolumeSource 1:items:[]DownwardAPIVolumeFile 2:defaultMode!:int 3:defaultUser!:int
core/v1.EmptyDirVolumeSource 1:medium 2:sizeLimit!:Quantity 3:mode!:int
core/v1.EndpointAddress 1:ip! 3:hostname 4:nodeName! 2:targetRef!:ObjectReference
core/v1.EndpointPort 1:name 2:port!:int 3:protocol 4:appProtocol!
core/v1.EndpointSubset 1:addresses:[]EndpointAddress 2:notReadyAddresses:[]EndpointAddress
  3:ports:[]EndpointPort
core/v1.Endpoints 1:metadata:meta/v1.ObjectMeta 2:subsets:[]EndpointSubset
core/v1.EnvFromSource 1:prefix 2:configMapRef!:ConfigMapEnvSource 3:secretRef!:SecretEnvSource
core/v1.EnvVar 1:name! 2:value 3:valueFrom!:EnvVarSource
core/v1.EnvVarSource 1:fieldRef!:ObjectFieldSelector 2:resourceFieldRef!:ResourceFieldSelector
  3:configMapKeyRef!:ConfigMapKeySelector 4:secretKeyRef!:SecretKeySelector 5:fileKeyRef!:FileKeySelector
core/v1.EphemeralContainer 1::EphemeralContainerCommon 2:targetContainerName
core/v1.EphemeralContainerCommon 1:name! 2:image 3:command:[] 4:args:[] 5:workingDir 6:ports:[]ContainerPort
  19:envFrom:[]EnvFromSource 7:env:[]EnvVar 8:resources:ResourceRequirements
  23:resizePolicy:[]ContainerResizePolicy 24:restartPolicy! 25:restartPolicyRules:[]ContainerRestartRule
  9:volumeMounts:[]VolumeMount 21:volumeDevices:[]VolumeDevice 10:livenessProbe!:Probe
  11:readinessProbe!:Probe 22:startupProbe!:Probe 12:lifecycle!:Lifecycle 13:terminationMessagePath
  20:terminationMessagePolicy 14:imagePullPolicy 15:securityContext!:SecurityContext
  26:hostCgroupNamespace!:bool 16:stdin:bool 17:stdinOnce:bool 18:tty:bool
core/v1.EphemeralVolumeSource 1:volumeClaimTemplate!:PersistentVolumeClaimTemplate
core/v1.Event 1:metadata!:meta/v1.ObjectMeta 2:involvedObject!:ObjectReference 3:reason 4:message
  5:source:EventSource 6:firstTimestamp:Time 7:lastTimestamp:Time 8:count:int 9:type 10:eventTime:MicroTime
  11:series!:EventSeries 12:action 13:related!:ObjectReference 14:reportingComponent! 15:reportingInstance!
core/v1.EventSeries 1:count:int 2:lastObservedTime:MicroTime
core/v1.EventSource 1:component 2:host
core/v1.EvictionResponder 1:name! 2:priority!:int
core/v1.ExecAction 1:command:[]
core/v1.ExtraNodeAllocatableResource 1:containerName! 2:requests:{}Quantity 3:limits:{}Quantity
core/v1.FCVolumeSource 1:targetWWNs:[] 2:lun!:int 3:fsType 4:readOnly:bool 5:wwids:[]
core/v1.FileKeySelector 1:volumeName! 2:path! 3:key! 4:optional!:bool
core/v1.FlexPersistentVolumeSource 1:driver! 2:fsType 3:secretRef!:SecretReference 4:readOnly:bool
  5:options:{}
core/v1.FlexVolumeSource 1:driver! 2:fsType 3:secretRef!:LocalObjectReference 4:readOnly:bool 5:options:{}
core/v1.FlockerVolumeSource 1:datasetName 2:datasetUUID
core/v1.GCEPersistentDiskVolumeSource 1:pdName! 2:fsType 3:partition:int 4:readOnly:bool
core/v1.GRPCAction 1:port!:int 2:service! 3:mode!
core/v1.GitRepoVolumeSource 1:repository! 2:revision 3:directory
core/v1.GlusterfsPersistentVolumeSource 1:endpoints! 2:path! 3:readOnly:bool 4:endpointsNamespace!
core/v1.GlusterfsVolumeSource 1:endpoints! 2:path! 3:readOnly:bool
core/v1.HTTPGetAction 1:path 2:port!:IntOrString 3:host 4:scheme 5:httpHeaders:[]HTTPHeader 6:protocol!
core/v1.HTTPHeader 1:name! 2:value!
core/v1.HostAlias 1:ip! 2:hostnames:[]
core/v1.HostIP 1:ip!
core/v1.HostPathVolumeSource 1:path! 2:type!
core/v1.ISCSIPersistentVolumeSource 1:targetPortal! 2:iqn! 3:lun!:int 4:iscsiInterface 5:fsType
  6:readOnly:bool 7:portals:[] 8:chapAuthDiscovery:bool 11:chapAuthSession:bool 10:secretRef!:SecretReference
  12:initiatorName!
core/v1.ISCSIVolumeSource 1:targetPortal! 2:iqn! 3:lun!:int 4:iscsiInterface 5:fsType 6:readOnly:bool
  7:portals:[] 8:chapAuthDiscovery:bool 11:chapAuthSession:bool 10:secretRef!:LocalObjectReference
  12:initiatorName!
core/v1.ImageVolumeSource 1:reference 2:pullPolicy
core/v1.ImageVolumeStatus 1:imageRef
core/v1.KeyToPath 1:key! 2:path! 3:mode!:int 4:user!:int
core/v1.Lifecycle 1:postStart!:LifecycleHandler 2:preStop!:LifecycleHandler 3:stopSignal!
core/v1.LifecycleHandler 1:exec!:ExecAction 2:httpGet!:HTTPGetAction 3:tcpSocket!:TCPSocketAction
  4:sleep!:SleepAction
core/v1.LimitRange 1:metadata:meta/v1.ObjectMeta 2:spec:LimitRangeSpec
core/v1.LimitRangeItem 1:type! 2:max:{}Quantity 3:min:{}Quantity 4:default:{}Quantity
  5:defaultRequest:{}Quantity 6:maxLimitRequestRatio:{}Quantity
core/v1.LimitRangeSpec 1:limits:[]LimitRangeItem
core/v1.LinuxContainerUser 1:uid!:int 2:gid!:int 3:supplementalGroups:[]int
core/v1.LoadBalancerIngress 1:ip 2:hostname 3:ipMode! 4:ports:[]PortStatus
core/v1.LoadBalancerStatus 1:ingress:[]LoadBalancerIngress
core/v1.LocalObjectReference 1:name
core/v1.LocalVolumeSource 1:path! 2:fsType!
core/v1.ModifyVolumeStatus 1:targetVolumeAttributesClassName 2:status!
core/v1.NFSVolumeSource 1:server! 2:path! 3:readOnly:bool
core/v1.Namespace 1:metadata:meta/v1.ObjectMeta 2:spec:NamespaceSpec 3:status:NamespaceStatus
core/v1.NamespaceCondition 1:type! 2:status! 4:lastTransitionTime:Time 5:reason 6:message
core/v1.NamespaceSpec 1:finalizers:[]
core/v1.NamespaceStatus 1:phase 2:conditions:[]NamespaceCondition
core/v1.Node 1:metadata:meta/v1.ObjectMeta 2:spec:NodeSpec 3:status:NodeStatus
core/v1.NodeAddress 1:type! 2:address!
core/v1.NodeAffinity 1:requiredDuringSchedulingIgnoredDuringExecution!:NodeSelector
  2:preferredDuringSchedulingIgnoredDuringExecution:[]PreferredSchedulingTerm
core/v1.NodeCondition 1:type! 2:status! 3:lastHeartbeatTime:Time 4:lastTransitionTime:Time 5:reason 6:message
core/v1.NodeConfigSource 2:configMap!:ConfigMapNodeConfigSource
core/v1.NodeConfigStatus 1:assigned!:NodeConfigSource 2:active!:NodeConfigSource
  3:lastKnownGood!:NodeConfigSource 4:error
core/v1.NodeDaemonEndpoints 1:kubeletEndpoint:DaemonEndpoint
core/v1.NodeFeatures 1:supplementalGroupsPolicy!:bool
core/v1.NodePodPreemptionPolicy 1:disableResizePreemption:[]
core/v1.NodeRuntimeHandler 1:name! 2:features!:NodeRuntimeHandlerFeatures
core/v1.NodeRuntimeHandlerFeatures 1:recursiveReadOnlyMounts!:bool 2:userNamespaces!:bool
  3:cgroupNamespaces!:bool
core/v1.NodeSelector 1:nodeSelectorTerms:[]NodeSelectorTerm
core/v1.NodeSelectorRequirement 1:key! 2:operator! 3:values:[]
core/v1.NodeSelectorTerm 1:matchExpressions:[]NodeSelectorRequirement 2:matchFields:[]NodeSelectorRequirement
core/v1.NodeSpec 1:podCIDR 7:podCIDRs:[] 3:providerID 4:unschedulable:bool 5:taints:[]Taint
  6:configSource!:NodeConfigSource 2:externalID 8:podPreemptionPolicy!:NodePodPreemptionPolicy
core/v1.NodeStatus 1:capacity:{}Quantity 2:allocatable:{}Quantity 3:phase 4:conditions:[]NodeCondition
  5:addresses:[]NodeAddress 6:daemonEndpoints:NodeDaemonEndpoints 7:nodeInfo:NodeSystemInfo
  8:images:[]ContainerImage 9:volumesInUse:[] 10:volumesAttached:[]AttachedVolume 11:config!:NodeConfigStatus
  12:runtimeHandlers:[]NodeRuntimeHandler 13:features!:NodeFeatures 14:declaredFeatures:[]
core/v1.NodeSwapStatus 1:capacity!:int
core/v1.NodeSystemInfo 1:machineID! 2:systemUUID! 3:bootID! 4:kernelVersion! 5:osImage!
  6:containerRuntimeVersion! 7:kubeletVersion! 8:kubeProxyVersion! 9:operatingSystem! 10:architecture!
  11:swap!:NodeSwapStatus 12:runningInUserNamespace!:bool
core/v1.ObjectFieldSelector 1:apiVersion 2:fieldPath!
core/v1.ObjectReference 1:kind 2:namespace 3:name 4:uid 5:apiVersion 6:resourceVersion 7:fieldPath
core/v1.PersistentVolume 1:metadata:meta/v1.ObjectMeta 2:spec:PersistentVolumeSpec
  3:status:PersistentVolumeStatus
core/v1.PersistentVolumeClaim 1:metadata:meta/v1.ObjectMeta 2:spec:PersistentVolumeClaimSpec
  3:status:PersistentVolumeClaimStatus
core/v1.PersistentVolumeClaimCondition 1:type! 2:status! 3:lastProbeTime:Time 4:lastTransitionTime:Time
  5:reason 6:message
core/v1.PersistentVolumeClaimSpec 1:accessModes:[] 4:selector!:meta/v1.LabelSelector
  2:resources:VolumeResourceRequirements 3:volumeName 5:storageClassName! 6:volumeMode!
  7:dataSource!:TypedLocalObjectReference 8:dataSourceRef!:TypedObjectReference 9:volumeAttributesClassName!
core/v1.PersistentVolumeClaimStatus 1:phase 2:accessModes:[] 3:capacity:{}Quantity
  4:conditions:[]PersistentVolumeClaimCondition 5:allocatedResources:{}Quantity 7:allocatedResourceStatuses:{}
  8:currentVolumeAttributesClassName! 9:modifyVolumeStatus!:ModifyVolumeStatus
  10:healthStatus!:VolumeHealthStatus
core/v1.PersistentVolumeClaimTemplate 1:metadata:meta/v1.ObjectMeta 2:spec!:PersistentVolumeClaimSpec
core/v1.PersistentVolumeClaimVolumeSource 1:claimName! 2:readOnly:bool
core/v1.PersistentVolumeSource 1:gcePersistentDisk!:GCEPersistentDiskVolumeSource
  2:awsElasticBlockStore!:AWSElasticBlockStoreVolumeSource 3:hostPath!:HostPathVolumeSource
  4:glusterfs!:GlusterfsPersistentVolumeSource 5:nfs!:NFSVolumeSource 6:rbd!:RBDPersistentVolumeSource
  7:iscsi!:ISCSIPersistentVolumeSource 8:cinder!:CinderPersistentVolumeSource
  9:cephfs!:CephFSPersistentVolumeSource 10:fc!:FCVolumeSource 11:flocker!:FlockerVolumeSource
  12:flexVolume!:FlexPersistentVolumeSource 13:azureFile!:AzureFilePersistentVolumeSource
  14:vsphereVolume!:VsphereVirtualDiskVolumeSource 15:quobyte!:QuobyteVolumeSource
  16:azureDisk!:AzureDiskVolumeSource 17:photonPersistentDisk!:PhotonPersistentDiskVolumeSource
  18:portworxVolume!:PortworxVolumeSource 19:scaleIO!:ScaleIOPersistentVolumeSource
  20:local!:LocalVolumeSource 21:storageos!:StorageOSPersistentVolumeSource 22:csi!:CSIPersistentVolumeSource
core/v1.PersistentVolumeSpec 1:capacity:{}Quantity 2::PersistentVolumeSource 3:accessModes:[]
  4:claimRef!:ObjectReference 5:persistentVolumeReclaimPolicy 6:storageClassName 7:mountOptions:[]
  8:volumeMode! 9:nodeAffinity!:VolumeNodeAffinity 10:volumeAttributesClassName!
core/v1.PersistentVolumeStatus 1:phase 2:message 3:reason 4:lastPhaseTransitionTime!:Time
core/v1.PhotonPersistentDiskVolumeSource 1:pdID! 2:fsType
core/v1.Pod 1:metadata:meta/v1.ObjectMeta 2:spec:PodSpec 3:status:PodStatus
core/v1.PodAffinity 1:requiredDuringSchedulingIgnoredDuringExecution:[]PodAffinityTerm
  2:preferredDuringSchedulingIgnoredDuringExecution:[]WeightedPodAffinityTerm
core/v1.PodAffinityTerm 1:labelSelector!:meta/v1.LabelSelector 2:namespaces:[] 3:topologyKey!
  4:namespaceSelector!:meta/v1.LabelSelector 5:matchLabelKeys:[] 6:mismatchLabelKeys:[]
core/v1.PodAntiAffinity 1:requiredDuringSchedulingIgnoredDuringExecution:[]PodAffinityTerm
  2:preferredDuringSchedulingIgnoredDuringExecution:[]WeightedPodAffinityTerm
core/v1.PodCertificateProjection 1:signerName 2:keyType 3:maxExpirationSeconds!:int 4:credentialBundlePath
  5:keyPath 6:certificateChainPath 7:userAnnotations:{} 8:user!:int
core/v1.PodCondition 1:type! 7:observedGeneration:int 2:status! 3:lastProbeTime:Time 4:lastTransitionTime:Time
  5:reason 6:message
core/v1.PodDNSConfig 1:nameservers:[] 2:searches:[] 3:options:[]PodDNSConfigOption
core/v1.PodDNSConfigOption 1:name 2:value!
core/v1.PodExtendedResourceClaimStatus 1:requestMappings:[]ContainerExtendedResourceRequest
  2:resourceClaimName!
core/v1.PodIP 1:ip!
core/v1.PodOS 1:name!
core/v1.PodReadinessGate 1:conditionType!
core/v1.PodResourceClaim 1:name! 3:resourceClaimName! 4:resourceClaimTemplateName!
core/v1.PodResourceClaimStatus 1:name! 2:resourceClaimName!
core/v1.PodSchedulingGate 1:name!
core/v1.PodSchedulingGroup 1:podGroupName!
core/v1.PodSecurityContext 1:seLinuxOptions!:SELinuxOptions 8:windowsOptions!:WindowsSecurityContextOptions
  2:runAsUser!:int 6:runAsGroup!:int 3:runAsNonRoot!:bool 4:supplementalGroups:[]int
  12:supplementalGroupsPolicy! 5:fsGroup!:int 7:sysctls:[]Sysctl 9:fsGroupChangePolicy!
  10:seccompProfile!:SeccompProfile 11:appArmorProfile!:AppArmorProfile 13:seLinuxChangePolicy!
core/v1.PodSpec 1:volumes:[]Volume 20:initContainers:[]Container 2:containers:[]Container
  34:ephemeralContainers:[]EphemeralContainer 3:restartPolicy 4:terminationGracePeriodSeconds!:int
  5:activeDeadlineSeconds!:int 6:dnsPolicy 7:nodeSelector:{} 8:serviceAccountName 9:serviceAccount
  21:automountServiceAccountToken!:bool 10:nodeName 11:hostNetwork:bool 12:hostPID:bool 13:hostIPC:bool
  27:shareProcessNamespace!:bool 14:securityContext!:PodSecurityContext
  15:imagePullSecrets:[]LocalObjectReference 16:hostname 17:subdomain 18:affinity!:Affinity 19:schedulerName
  22:tolerations:[]Toleration 23:hostAliases:[]HostAlias 24:priorityClassName 25:priority!:int
  26:dnsConfig!:PodDNSConfig 28:readinessGates:[]PodReadinessGate 29:runtimeClassName!
  30:enableServiceLinks!:bool 31:preemptionPolicy! 32:overhead:{}Quantity
  33:topologySpreadConstraints:[]TopologySpreadConstraint 35:setHostnameAsFQDN!:bool 36:os!:PodOS
  37:hostUsers!:bool 38:schedulingGates:[]PodSchedulingGate 39:resourceClaims:[]PodResourceClaim
  40:resources!:ResourceRequirements 41:hostnameOverride! 43:schedulingGroup!:PodSchedulingGroup
  44:evictionResponders:[]EvictionResponder 45:podNetwork!
core/v1.PodStatus 17:observedGeneration:int 1:phase 2:conditions:[]PodCondition 3:message 4:reason
  11:nominatedNodeName 5:hostIP 16:hostIPs:[]HostIP 6:podIP 12:podIPs:[]PodIP 7:startTime!:Time
  10:initContainerStatuses:[]ContainerStatus 8:containerStatuses:[]ContainerStatus 9:qosClass
  13:ephemeralContainerStatuses:[]ContainerStatus 14:resize 15:resourceClaimStatuses:[]PodResourceClaimStatus
  18:extendedResourceClaimStatus!:PodExtendedResourceClaimStatus 19:allocatedResources:{}Quantity
  20:resources!:ResourceRequirements 24:extraNodeAllocatableResources:[]ExtraNodeAllocatableResource
  23:volumeStatuses:[]PodVolumeStatus
core/v1.PodTemplate 1:metadata:meta/v1.ObjectMeta 2:template:PodTemplateSpec
core/v1.PodTemplateSpec 1:metadata:meta/v1.ObjectMeta 2:spec:PodSpec
core/v1.PodVolumeStatus 1:name! 2:healthStatus!:VolumeHealthStatus 3:hostPhase
core/v1.PortStatus 1:port!:int 2:protocol! 3:error!
core/v1.PortworxVolumeSource 1:volumeID! 2:fsType 3:readOnly:bool
core/v1.PreferredSchedulingTerm 1:weight!:int 2:preference!:NodeSelectorTerm
core/v1.Probe 1::ProbeHandler 2:initialDelaySeconds:int 3:timeoutSeconds:int 4:periodSeconds:int
  5:successThreshold:int 6:failureThreshold:int 7:terminationGracePeriodSeconds!:int
core/v1.ProbeHandler 1:exec!:ExecAction 2:httpGet!:HTTPGetAction 3:tcpSocket!:TCPSocketAction
  4:grpc!:GRPCAction
core/v1.ProjectedVolumeSource 1:sources:[]VolumeProjection 2:defaultMode!:int 3:defaultUser!:int
core/v1.QuobyteVolumeSource 1:registry! 2:volume! 3:readOnly:bool 4:user 5:group 6:tenant
core/v1.RBDPersistentVolumeSource 1:monitors:[] 2:image! 3:fsType 4:pool 5:user 6:keyring
  7:secretRef!:SecretReference 8:readOnly:bool
core/v1.RBDVolumeSource 1:monitors:[] 2:image! 3:fsType 4:pool 5:user 6:keyring
  7:secretRef!:LocalObjectReference 8:readOnly:bool
core/v1.RangeAllocation 1:metadata:meta/v1.ObjectMeta 2:range! 3:data!:bytes
core/v1.ReplicationController 1:metadata:meta/v1.ObjectMeta 2:spec:ReplicationControllerSpec
  3:status:ReplicationControllerStatus
core/v1.ReplicationControllerCondition 1:type! 2:status! 3:lastTransitionTime:Time 4:reason 5:message
core/v1.ReplicationControllerSpec 1:replicas!:int 4:minReadySeconds:int 2:selector:{}
  3:template!:PodTemplateSpec
core/v1.ReplicationControllerStatus 1:replicas!:int 2:fullyLabeledReplicas:int 4:readyReplicas:int
  5:availableReplicas:int 3:observedGeneration:int 6:conditions:[]ReplicationControllerCondition
core/v1.ResourceClaim 1:name! 2:request
core/v1.ResourceFieldSelector 1:containerName 2:resource! 3:divisor:Quantity
core/v1.ResourceHealth 1:resourceID! 2:health 6:message!
core/v1.ResourceQuota 1:metadata:meta/v1.ObjectMeta 2:spec:ResourceQuotaSpec 3:status:ResourceQuotaStatus
core/v1.ResourceQuotaSpec 1:hard:{}Quantity 2:scopes:[] 3:scopeSelector!:ScopeSelector
core/v1.ResourceQuotaStatus 1:hard:{}Quantity 2:used:{}Quantity
core/v1.ResourceRequirements 1:limits:{}Quantity 2:requests:{}Quantity 3:claims:[]ResourceClaim
core/v1.ResourceStatus 1:name! 2:resources:[]ResourceHealth
core/v1.SELinuxOptions 1:user 2:role 3:type 4:level
core/v1.ScaleIOPersistentVolumeSource 1:gateway! 2:system! 3:secretRef!:SecretReference 4:sslEnabled:bool
  5:protectionDomain 6:storagePool 7:storageMode 8:volumeName 9:fsType 10:readOnly:bool
core/v1.ScaleIOVolumeSource 1:gateway! 2:system! 3:secretRef!:LocalObjectReference 4:sslEnabled:bool
  5:protectionDomain 6:storagePool 7:storageMode 8:volumeName 9:fsType 10:readOnly:bool
core/v1.ScopeSelector 1:matchExpressions:[]ScopedResourceSelectorRequirement
core/v1.ScopedResourceSelectorRequirement 1:scopeName! 2:operator! 3:values:[]
core/v1.SeccompProfile 1:type! 2:localhostProfile! 3:oci!:SecurityProfileOCI
core/v1.Secret 1:metadata:meta/v1.ObjectMeta 5:immutable!:bool 2:data:{}bytes 4:stringData:{} 3:type
core/v1.SecretEnvSource 1::LocalObjectReference 2:optional!:bool
core/v1.SecretKeySelector 1::LocalObjectReference 2:key! 3:optional!:bool
core/v1.SecretProjection 1::LocalObjectReference 2:items:[]KeyToPath 4:optional!:bool
core/v1.SecretReference 1:name 2:namespace
core/v1.SecretVolumeSource 1:secretName 2:items:[]KeyToPath 3:defaultMode!:int 4:optional!:bool
  5:defaultUser!:int
core/v1.SecurityContext 1:capabilities!:Capabilities 2:privileged!:bool 3:seLinuxOptions!:SELinuxOptions
  10:windowsOptions!:WindowsSecurityContextOptions 4:runAsUser!:int 8:runAsGroup!:int 5:runAsNonRoot!:bool
  6:readOnlyRootFilesystem!:bool 7:allowPrivilegeEscalation!:bool 9:procMount!
  11:seccompProfile!:SeccompProfile 12:appArmorProfile!:AppArmorProfile 13:cgroupOptions!:CgroupOptions
core/v1.SecurityProfileOCI 1:ref! 2:baseProfile!:SecurityProfileOCIBase
core/v1.SecurityProfileOCIBase 1:type! 2:localhostProfile!
core/v1.Service 1:metadata:meta/v1.ObjectMeta 2:spec:ServiceSpec 3:status:ServiceStatus
core/v1.ServiceAccount 1:metadata:meta/v1.ObjectMeta 2:secrets:[]ObjectReference
  3:imagePullSecrets:[]LocalObjectReference 4:automountServiceAccountToken!:bool
core/v1.ServiceAccountTokenProjection 1:audience 2:expirationSeconds!:int 3:path! 4:user!:int
core/v1.ServicePort 1:name 2:protocol 6:appProtocol! 3:port!:int 4:targetPort:IntOrString 5:nodePort:int
core/v1.ServiceSpec 1:ports:[]ServicePort 2:selector:{} 3:clusterIP 18:clusterIPs:[] 4:type 5:externalIPs:[]
  7:sessionAffinity 8:loadBalancerIP 9:loadBalancerSourceRanges:[] 10:externalName 11:externalTrafficPolicy
  12:healthCheckNodePort:int 13:publishNotReadyAddresses:bool 14:sessionAffinityConfig!:SessionAffinityConfig
  19:ipFamilies:[] 17:ipFamilyPolicy! 20:allocateLoadBalancerNodePorts!:bool 21:loadBalancerClass!
  22:internalTrafficPolicy! 23:trafficDistribution!
core/v1.ServiceStatus 1:loadBalancer:LoadBalancerStatus 2:conditions:[]meta/v1.Condition
core/v1.SessionAffinityConfig 1:clientIP!:ClientIPConfig
core/v1.SleepAction 1:seconds!:int
core/v1.StorageOSPersistentVolumeSource 1:volumeName 2:volumeNamespace 3:fsType 4:readOnly:bool
  5:secretRef!:ObjectReference
core/v1.StorageOSVolumeSource 1:volumeName 2:volumeNamespace 3:fsType 4:readOnly:bool
  5:secretRef!:LocalObjectReference
core/v1.Sysctl 1:name! 2:value!
core/v1.TCPSocketAction 1:port!:IntOrString 2:host
core/v1.Taint 1:key! 2:value 3:effect! 4:timeAdded!:Time
core/v1.Toleration 1:key 2:operator 3:value 4:effect 5:tolerationSeconds!:int
core/v1.TopologySelectorLabelRequirement 1:key! 2:values:[]
core/v1.TopologySelectorTerm 1:matchLabelExpressions:[]TopologySelectorLabelRequirement
core/v1.TopologySpreadConstraint 1:maxSkew!:int 2:topologyKey! 3:whenUnsatisfiable!
  4:labelSelector!:meta/v1.LabelSelector 5:minDomains!:int 6:nodeAffinityPolicy! 7:nodeTaintsPolicy!
  8:matchLabelKeys:[]
core/v1.TypedLocalObjectReference 1:apiGroup! 2:kind! 3:name!
core/v1.TypedObjectReference 1:apiGroup! 2:kind! 3:name! 4:namespace!
core/v1.Volume 1:name! 2::VolumeSource
core/v1.VolumeDevice 1:name! 2:devicePath!
core/v1.VolumeHealthCondition 1:status! 2:reason! 3:message
core/v1.VolumeHealthStatus 1:healthConditions:[]VolumeHealthCondition 2:lastTransitionTime:Time
core/v1.VolumeMount 1:name! 2:readOnly:bool 7:recursiveReadOnly! 3:mountPath! 4:subPath 5:mountPropagation!
  6:subPathExpr 8:bindMountOptions:[]
core/v1.VolumeMountStatus 1:name! 2:mountPath! 3:readOnly:bool 4:recursiveReadOnly!
  5:volumeStatus!:VolumeStatus
core/v1.VolumeNodeAffinity 1:required!:NodeSelector
core/v1.VolumeProjection 1:secret!:SecretProjection 2:downwardAPI!:DownwardAPIProjection
  3:configMap!:ConfigMapProjection 4:serviceAccountToken!:ServiceAccountTokenProjection
  5:clusterTrustBundle!:ClusterTrustBundleProjection 6:podCertificate!:PodCertificateProjection
core/v1.VolumeResourceRequirements 1:limits:{}Quantity 2:requests:{}Quantity
core/v1.VolumeSource 1:hostPath!:HostPathVolumeSource 2:emptyDir!:EmptyDirVolumeSource
  3:gcePersistentDisk!:GCEPersistentDiskVolumeSource 4:awsElasticBlockStore!:AWSElasticBlockStoreVolumeSource
  5:gitRepo!:GitRepoVolumeSource 6:secret!:SecretVolumeSource 7:nfs!:NFSVolumeSource
  8:iscsi!:ISCSIVolumeSource 9:glusterfs!:GlusterfsVolumeSource
  10:persistentVolumeClaim!:PersistentVolumeClaimVolumeSource 11:rbd!:RBDVolumeSource
  12:flexVolume!:FlexVolumeSource 13:cinder!:CinderVolumeSource 14:cephfs!:CephFSVolumeSource
  15:flocker!:FlockerVolumeSource 16:downwardAPI!:DownwardAPIVolumeSource 17:fc!:FCVolumeSource
  18:azureFile!:AzureFileVolumeSource 19:configMap!:ConfigMapVolumeSource
  20:vsphereVolume!:VsphereVirtualDiskVolumeSource 21:quobyte!:QuobyteVolumeSource
  22:azureDisk!:AzureDiskVolumeSource 23:photonPersistentDisk!:PhotonPersistentDiskVolumeSource
  26:projected!:ProjectedVolumeSource 24:portworxVolume!:PortworxVolumeSource 25:scaleIO!:ScaleIOVolumeSource
  27:storageos!:StorageOSVolumeSource 28:csi!:CSIVolumeSource 29:ephemeral!:EphemeralVolumeSource
  30:image!:ImageVolumeSource
core/v1.VolumeStatus 1:image!:ImageVolumeStatus
core/v1.VsphereVirtualDiskVolumeSource 1:volumePath! 2:fsType 3:storagePolicyName 4:storagePolicyID
core/v1.WeightedPodAffinityTerm 1:weight!:int 2:podAffinityTerm!:PodAffinityTerm
core/v1.WindowsSecurityContextOptions 1:gmsaCredentialSpecName! 2:gmsaCredentialSpec! 3:runAsUserName!
  4:hostProcess!:bool
discovery/v1.Endpoint 1:addresses:[] 2:conditions:EndpointConditions 3:hostname!
  4:targetRef!:core/v1.ObjectReference 5:deprecatedTopology:{} 6:nodeName! 7:zone! 8:hints!:EndpointHints
discovery/v1.EndpointConditions 1:ready!:bool 2:serving!:bool 3:terminating!:bool
discovery/v1.EndpointHints 1:forZones:[]ForZone 2:forNodes:[]ForNode
discovery/v1.EndpointPort 1:name! 2:protocol! 3:port!:int 4:appProtocol!
discovery/v1.EndpointSlice 1:metadata:meta/v1.ObjectMeta 4:addressType! 2:endpoints:[]Endpoint
  3:ports:[]EndpointPort
discovery/v1.ForNode 1:name!
discovery/v1.ForZone 1:name!
events/v1.Event 1:metadata!:meta/v1.ObjectMeta 2:eventTime!:MicroTime 3:series!:EventSeries
  4:reportingController 5:reportingInstance 6:action 7:reason 8:regarding:core/v1.ObjectReference
  9:related!:core/v1.ObjectReference 10:note 11:type 12:deprecatedSource:core/v1.EventSource
  13:deprecatedFirstTimestamp:Time 14:deprecatedLastTimestamp:Time 15:deprecatedCount:int
events/v1.EventSeries 1:count!:int 2:lastObservedTime!:MicroTime
flowcontrol/v1.ExemptPriorityLevelConfiguration 1:nominalConcurrencyShares!:int 2:lendablePercent!:int
flowcontrol/v1.FlowDistinguisherMethod 1:type!
flowcontrol/v1.FlowSchema 1:metadata:meta/v1.ObjectMeta 2:spec:FlowSchemaSpec 3:status:FlowSchemaStatus
flowcontrol/v1.FlowSchemaCondition 1:type 2:status 3:lastTransitionTime:Time 4:reason 5:message
flowcontrol/v1.FlowSchemaSpec 1:priorityLevelConfiguration!:PriorityLevelConfigurationReference
  2:matchingPrecedence!:int 3:distinguisherMethod!:FlowDistinguisherMethod 4:rules:[]PolicyRulesWithSubjects
flowcontrol/v1.FlowSchemaStatus 1:conditions:[]FlowSchemaCondition
flowcontrol/v1.GroupSubject 1:name!
flowcontrol/v1.LimitResponse 1:type! 2:queuing!:QueuingConfiguration
flowcontrol/v1.LimitedPriorityLevelConfiguration 1:nominalConcurrencyShares!:int 2:limitResponse:LimitResponse
  3:lendablePercent!:int 4:borrowingLimitPercent!:int
flowcontrol/v1.NonResourcePolicyRule 1:verbs:[] 6:nonResourceURLs:[]
flowcontrol/v1.PolicyRulesWithSubjects 1:subjects:[]Subject 2:resourceRules:[]ResourcePolicyRule
  3:nonResourceRules:[]NonResourcePolicyRule
flowcontrol/v1.PriorityLevelConfiguration 1:metadata:meta/v1.ObjectMeta 2:spec:PriorityLevelConfigurationSpec
  3:status:PriorityLevelConfigurationStatus
flowcontrol/v1.PriorityLevelConfigurationCondition 1:type 2:status 3:lastTransitionTime:Time 4:reason
  5:message
flowcontrol/v1.PriorityLevelConfigurationReference 1:name!
flowcontrol/v1.PriorityLevelConfigurationSpec 1:type! 2:limited!:LimitedPriorityLevelConfiguration
  3:exempt!:ExemptPriorityLevelConfiguration
flowcontrol/v1.PriorityLevelConfigurationStatus 1:conditions:[]PriorityLevelConfigurationCondition
flowcontrol/v1.QueuingConfiguration 1:queues!:int 2:handSize!:int 3:queueLengthLimit!:int
flowcontrol/v1.ResourcePolicyRule 1:verbs:[] 2:apiGroups:[] 3:resources:[] 4:clusterScope:bool 5:namespaces:[]
flowcontrol/v1.ServiceAccountSubject 1:namespace! 2:name!
flowcontrol/v1.Subject 1:kind! 2:user!:UserSubject 3:group!:GroupSubject
  4:serviceAccount!:ServiceAccountSubject
flowcontrol/v1.UserSubject 1:name!
meta/v1.Condition 1:type! 2:status! 3:observedGeneration:int 4:lastTransitionTime!:Time 5:reason! 6:message!
meta/v1.DeleteOptions 1:gracePeriodSeconds!:int 2:preconditions!:Preconditions 3:orphanDependents!:bool
  4:propagationPolicy! 5:dryRun:[] 6:ignoreStoreReadErrorWithClusterBreakingPotential!:bool
meta/v1.LabelSelector 1:matchLabels:{} 2:matchExpressions:[]LabelSelectorRequirement
meta/v1.LabelSelectorRequirement 1:key! 2:operator! 3:values:[]
meta/v1.ManagedFieldsEntry 1:manager 2:operation 3:apiVersion 4:time!:Time 6:fieldsType 7:fieldsV1!:FieldsV1
  8:subresource
meta/v1.ObjectMeta 1:name 2:generateName 3:namespace 4:selfLink 5:uid 6:resourceVersion 7:generation:int
  8:creationTimestamp:Time 9:deletionTimestamp!:Time 10:deletionGracePeriodSeconds!:int 11:labels:{}
  12:annotations:{} 13:ownerReferences:[]OwnerReference 14:finalizers:[] 17:managedFields:[]ManagedFieldsEntry
meta/v1.OwnerReference 5:apiVersion! 1:kind! 3:name! 4:uid! 6:controller!:bool 7:blockOwnerDeletion!:bool
meta/v1.Preconditions 1:uid! 2:resourceVersion!
networking/v1.HTTPIngressPath 1:path 3:pathType! 2:backend!:IngressBackend
networking/v1.HTTPIngressRuleValue 1:paths:[]HTTPIngressPath
networking/v1.IPAddress 1:metadata:meta/v1.ObjectMeta 2:spec:IPAddressSpec
networking/v1.IPAddressSpec 1:parentRef!:ParentReference
networking/v1.IPBlock 1:cidr! 2:except:[]
networking/v1.Ingress 1:metadata:meta/v1.ObjectMeta 2:spec:IngressSpec 3:status:IngressStatus
networking/v1.IngressBackend 4:service!:IngressServiceBackend 3:resource!:core/v1.TypedLocalObjectReference
networking/v1.IngressClass 1:metadata:meta/v1.ObjectMeta 2:spec:IngressClassSpec
networking/v1.IngressClassParametersReference 1:apiGroup! 2:kind! 3:name! 4:scope! 5:namespace!
networking/v1.IngressClassSpec 1:controller 2:parameters!:IngressClassParametersReference
networking/v1.IngressLoadBalancerIngress 1:ip 2:hostname 4:ports:[]IngressPortStatus
networking/v1.IngressLoadBalancerStatus 1:ingress:[]IngressLoadBalancerIngress
networking/v1.IngressPortStatus 1:port!:int 2:protocol! 3:error!
networking/v1.IngressRule 1:host 2::IngressRuleValue
networking/v1.IngressRuleValue 1:http!:HTTPIngressRuleValue
networking/v1.IngressServiceBackend 1:name! 2:port:ServiceBackendPort
networking/v1.IngressSpec 4:ingressClassName! 1:defaultBackend!:IngressBackend 2:tls:[]IngressTLS
  3:rules:[]IngressRule
networking/v1.IngressStatus 1:loadBalancer:IngressLoadBalancerStatus
networking/v1.IngressTLS 1:hosts:[] 2:secretName
networking/v1.NetworkPolicy 1:metadata:meta/v1.ObjectMeta 2:spec:NetworkPolicySpec
networking/v1.NetworkPolicyEgressRule 1:ports:[]NetworkPolicyPort 2:to:[]NetworkPolicyPeer
networking/v1.NetworkPolicyIngressRule 1:ports:[]NetworkPolicyPort 2:from:[]NetworkPolicyPeer
networking/v1.NetworkPolicyPeer 1:podSelector!:meta/v1.LabelSelector
  2:namespaceSelector!:meta/v1.LabelSelector 3:ipBlock!:IPBlock
networking/v1.NetworkPolicyPort 1:protocol! 2:port!:IntOrString 3:endPort!:int
networking/v1.NetworkPolicySpec 1:podSelector!:meta/v1.LabelSelector 2:ingress:[]NetworkPolicyIngressRule
  3:egress:[]NetworkPolicyEgressRule 4:policyTypes:[]
networking/v1.ParentReference 1:group 2:resource 3:namespace 4:name
networking/v1.ServiceBackendPort 1:name 2:number:int
networking/v1.ServiceCIDR 1:metadata:meta/v1.ObjectMeta 2:spec:ServiceCIDRSpec 3:status:ServiceCIDRStatus
networking/v1.ServiceCIDRSpec 1:cidrs:[]
networking/v1.ServiceCIDRStatus 1:conditions:[]meta/v1.Condition
node/v1.Overhead 1:podFixed:{}Quantity
node/v1.RuntimeClass 1:metadata:meta/v1.ObjectMeta 2:handler! 3:overhead!:Overhead 4:scheduling!:Scheduling
node/v1.Scheduling 1:nodeSelector:{} 2:tolerations:[]core/v1.Toleration
policy/v1.Eviction 1:metadata:meta/v1.ObjectMeta 2:deleteOptions!:meta/v1.DeleteOptions
policy/v1.PodDisruptionBudget 1:metadata:meta/v1.ObjectMeta 2:spec:PodDisruptionBudgetSpec
  3:status:PodDisruptionBudgetStatus
policy/v1.PodDisruptionBudgetSpec 1:minAvailable!:IntOrString 2:selector!:meta/v1.LabelSelector
  3:maxUnavailable!:IntOrString 4:unhealthyPodEvictionPolicy!
policy/v1.PodDisruptionBudgetStatus 1:observedGeneration:int 2:disruptedPods:{}Time 3:disruptionsAllowed!:int
  4:currentHealthy!:int 5:desiredHealthy!:int 6:expectedPods!:int 7:conditions:[]meta/v1.Condition
rbac/v1.AggregationRule 1:clusterRoleSelectors:[]meta/v1.LabelSelector
rbac/v1.ClusterRole 1:metadata:meta/v1.ObjectMeta 2:rules:[]PolicyRule 3:aggregationRule!:AggregationRule
rbac/v1.ClusterRoleBinding 1:metadata:meta/v1.ObjectMeta 2:subjects:[]Subject 3:roleRef!:RoleRef
rbac/v1.PolicyRule 1:verbs:[] 2:apiGroups:[] 3:resources:[] 4:resourceNames:[] 5:nonResourceURLs:[]
rbac/v1.Role 1:metadata:meta/v1.ObjectMeta 2:rules:[]PolicyRule
rbac/v1.RoleBinding 1:metadata:meta/v1.ObjectMeta 2:subjects:[]Subject 3:roleRef!:RoleRef
rbac/v1.RoleRef 1:apiGroup! 2:kind! 3:name!
rbac/v1.Subject 1:kind! 2:apiGroup 3:name! 4:namespace
resource/v1.AllocatedDeviceStatus 1:driver! 2:pool! 3:device! 7:shareID! 4:conditions:[]meta/v1.Condition
  5:data!:RawExtension 6:networkData!:NetworkDeviceData
resource/v1.AllocationResult 1:devices:DeviceAllocationResult 3:nodeSelector!:core/v1.NodeSelector
  5:allocationTimestamp!:Time
resource/v1.CELDeviceSelector 1:expression!
resource/v1.CapacityRequestPolicy 1:default!:Quantity 3:validValues:[]Quantity
  4:validRange!:CapacityRequestPolicyRange
resource/v1.CapacityRequestPolicyRange 1:min!:Quantity 2:max!:Quantity 3:step!:Quantity
resource/v1.CapacityRequirements 1:requests:{}Quantity
resource/v1.Counter 1:value!:Quantity 2:consumptionPolicy!:CapacityRequestPolicy
resource/v1.CounterRequirement 1:value!:Quantity 2:valueFrom!:CounterValueFrom
resource/v1.CounterSet 1:name! 2:counters:{}Counter
resource/v1.CounterSetConsumption 1:counterSet! 2:counters:{}Quantity
resource/v1.CounterValueFrom 1:capacityName!
resource/v1.Device 1:name! 2:attributes:{}DeviceAttribute 3:capacity:{}DeviceCapacity
  4:consumesCounters:[]DeviceCounterConsumption 5:nodeName! 6:nodeSelector!:core/v1.NodeSelector
  7:allNodes!:bool 8:taints:[]DeviceTaint 9:bindsToNode!:bool 10:bindingConditions:[]
  11:bindingFailureConditions:[] 12:allowMultipleAllocations!:bool
  14:nodeAllocatableResources:{}NodeAllocatableResource
resource/v1.DeviceAllocationConfiguration 1:source! 2:requests:[] 3::DeviceConfiguration
resource/v1.DeviceAllocationResult 1:results:[]DeviceRequestAllocationResult
  2:config:[]DeviceAllocationConfiguration
resource/v1.DeviceAttribute 2:int!:int 3:bool!:bool 4:string! 5:version! 6:ints:[]int 7:bools:[]bool
  8:strings:[] 9:versions:[]
resource/v1.DeviceCapacity 1:value!:Quantity 2:requestPolicy!:CapacityRequestPolicy
resource/v1.DeviceClaim 1:requests:[]DeviceRequest 2:constraints:[]DeviceConstraint
  3:config:[]DeviceClaimConfiguration
resource/v1.DeviceClaimConfiguration 1:requests:[] 2::DeviceConfiguration
resource/v1.DeviceClass 1:metadata:meta/v1.ObjectMeta 2:spec!:DeviceClassSpec
resource/v1.DeviceClassConfiguration 1::DeviceConfiguration
resource/v1.DeviceClassSpec 1:selectors:[]DeviceSelector 2:config:[]DeviceClassConfiguration
  4:extendedResourceName! 5:extendedResourceRequest!:ExtendedResourceRequest
resource/v1.DeviceConfiguration 1:opaque!:OpaqueDeviceConfiguration
resource/v1.DeviceConstraint 1:requests:[] 2:matchAttribute! 3:distinctAttribute!
resource/v1.DeviceCounterConsumption 1:counterSet! 2:counters:{}CounterRequirement 3:compatibilityGroups:[]
resource/v1.DeviceDerivedAttribute 1:name! 2:expression!
resource/v1.DeviceRequest 1:name! 2:exactly!:ExactDeviceRequest 3:firstAvailable:[]DeviceSubRequest
resource/v1.DeviceRequestAllocationResult 1:request! 2:driver! 3:pool! 4:device! 5:adminAccess!:bool
  6:tolerations:[]DeviceToleration 7:bindingConditions:[] 8:bindingFailureConditions:[] 9:shareID!
  10:consumedCapacity:{}Quantity 11:skipNodeOperations:[] 12:consumedCounters:[]CounterSetConsumption
resource/v1.DeviceSelector 1:cel!:CELDeviceSelector
resource/v1.DeviceSubRequest 1:name! 2:deviceClassName! 3:selectors:[]DeviceSelector 4:allocationMode
  5:count:int 6:tolerations:[]DeviceToleration 7:capacity!:CapacityRequirements
  8:derivedAttributes:[]DeviceDerivedAttribute
resource/v1.DeviceTaint 1:key! 2:value 3:effect! 4:timeAdded!:Time
resource/v1.DeviceTaintRule 1:metadata:meta/v1.ObjectMeta 2:spec!:DeviceTaintRuleSpec
  3:status:DeviceTaintRuleStatus
resource/v1.DeviceTaintRuleSpec 1:deviceSelector!:DeviceTaintSelector 2:taint:DeviceTaint
resource/v1.DeviceTaintRuleStatus 1:conditions:[]meta/v1.Condition
resource/v1.DeviceTaintSelector 2:driver! 3:pool! 4:device! 6:all!:bool
resource/v1.DeviceToleration 1:key 2:operator 3:value 4:effect 5:tolerationSeconds!:int
resource/v1.ExactDeviceRequest 1:deviceClassName! 2:selectors:[]DeviceSelector 3:allocationMode 4:count:int
  5:adminAccess!:bool 6:tolerations:[]DeviceToleration 7:capacity!:CapacityRequirements
  8:derivedAttributes:[]DeviceDerivedAttribute
resource/v1.ExtendedResourceRequest 1:capacity!:CapacityRequirements
resource/v1.NetworkDeviceData 1:interfaceName 2:ips:[] 3:hardwareAddress
resource/v1.NodeAllocatableMapping 1:capacityKey! 2:capacityMultiplier!:Quantity 3:deviceMultiplier!:Quantity
resource/v1.NodeAllocatableOverhead 1:perPod!:Quantity 2:perContainer!:Quantity
resource/v1.NodeAllocatableResource 3:mapping!:NodeAllocatableMapping 4:overhead!:NodeAllocatableOverhead
resource/v1.OpaqueDeviceConfiguration 1:driver! 2:parameters!:RawExtension
resource/v1.ResourceClaim 1:metadata:meta/v1.ObjectMeta 2:spec!:ResourceClaimSpec 3:status:ResourceClaimStatus
resource/v1.ResourceClaimConsumerReference 1:apiGroup 3:resource! 4:name! 5:uid!
resource/v1.ResourceClaimSpec 1:devices!:DeviceClaim
resource/v1.ResourceClaimStatus 1:allocation!:AllocationResult 2:reservedFor:[]ResourceClaimConsumerReference
  4:devices:[]AllocatedDeviceStatus
resource/v1.ResourceClaimTemplate 1:metadata:meta/v1.ObjectMeta 2:spec!:ResourceClaimTemplateSpec
resource/v1.ResourceClaimTemplateSpec 1:metadata:meta/v1.ObjectMeta 2:spec!:ResourceClaimSpec
resource/v1.ResourcePool 1:name! 2:generation!:int 3:resourceSliceCount!:int
resource/v1.ResourceSlice 1:metadata:meta/v1.ObjectMeta 2:spec!:ResourceSliceSpec
resource/v1.ResourceSliceSpec 1:driver! 2:pool!:ResourcePool 3:nodeName! 4:nodeSelector!:core/v1.NodeSelector
  5:allNodes!:bool 6:devices:[]Device 7:perDeviceNodeSelection!:bool 8:sharedCounters:[]CounterSet
  9:partitionTypeAttribute! 10:skipNodeOperations:[]
scheduling/v1.PriorityClass 1:metadata:meta/v1.ObjectMeta 2:value!:int 3:globalDefault:bool 4:description
  5:preemptionPolicy!
scheduling/v1.WorkloadPodGroupAllDisruptionMode
scheduling/v1.WorkloadPodGroupBasicSchedulingPolicy
scheduling/v1.WorkloadPodGroupDisruptionMode 1:single!:WorkloadPodGroupSingleDisruptionMode
  2:all!:WorkloadPodGroupAllDisruptionMode
scheduling/v1.WorkloadPodGroupGangSchedulingPolicy 1:minCount!:int
scheduling/v1.WorkloadPodGroupResourceClaim 1:name! 2:resourceClaimName! 3:resourceClaimTemplateName!
scheduling/v1.WorkloadPodGroupSchedulingConstraints 1:topology:[]WorkloadTopologyConstraint
scheduling/v1.WorkloadPodGroupSchedulingPolicy 1:basic!:WorkloadPodGroupBasicSchedulingPolicy
  2:gang!:WorkloadPodGroupGangSchedulingPolicy
scheduling/v1.WorkloadPodGroupSingleDisruptionMode
scheduling/v1.WorkloadTopologyConstraint 1:key!
storage/v1.CSIDriver 1:metadata:meta/v1.ObjectMeta 2:spec!:CSIDriverSpec
storage/v1.CSIDriverSpec 1:attachRequired!:bool 2:podInfoOnMount!:bool 3:volumeLifecycleModes:[]
  4:storageCapacity!:bool 5:fsGroupPolicy! 6:tokenRequests:[]TokenRequest 7:requiresRepublish!:bool
  8:seLinuxMount!:bool 9:nodeAllocatableUpdatePeriodSeconds!:int 10:serviceAccountTokenInSecrets!:bool
  11:preventPodSchedulingIfMissing!:bool
storage/v1.CSINode 1:metadata:meta/v1.ObjectMeta 2:spec!:CSINodeSpec 3:status:CSINodeStatus
storage/v1.CSINodeDriver 1:name! 2:nodeID! 3:topologyKeys:[] 4:allocatable!:VolumeNodeResources
storage/v1.CSINodeDriverRegistration 1:name! 2:nodeID!
storage/v1.CSINodeSpec 1:drivers:[]CSINodeDriver 2:driverRegistrations:[]CSINodeDriverRegistration
storage/v1.CSINodeStatus 1:storageHealth:[]StorageHealth
storage/v1.CSIStorageCapacity 1:metadata:meta/v1.ObjectMeta 2:nodeTopology!:meta/v1.LabelSelector
  3:storageClassName! 4:capacity!:Quantity 5:maximumVolumeSize!:Quantity
storage/v1.StorageClass 1:metadata:meta/v1.ObjectMeta 2:provisioner! 3:parameters:{} 4:reclaimPolicy!
  5:mountOptions:[] 6:allowVolumeExpansion!:bool 7:volumeBindingMode!
  8:allowedTopologies:[]core/v1.TopologySelectorTerm
storage/v1.StorageHealth 1:name! 2:healthConditions:[]StorageHealthCondition
storage/v1.StorageHealthCondition 1:status! 2:reason! 3:message 4:accessMode! 5:volumeMode!
  6:lastTransitionTime:Time
storage/v1.TokenRequest 1:audience! 2:expirationSeconds!:int
storage/v1.VolumeAttachment 1:metadata:meta/v1.ObjectMeta 2:spec!:VolumeAttachmentSpec
  3:status:VolumeAttachmentStatus
storage/v1.VolumeAttachmentSource 1:persistentVolumeName! 2:inlineVolumeSpec!:core/v1.PersistentVolumeSpec
storage/v1.VolumeAttachmentSpec 1:attacher! 2:source!:VolumeAttachmentSource 3:nodeName!
storage/v1.VolumeAttachmentStatus 1:attached!:bool 2:attachmentMetadata:{} 3:attachError!:VolumeError
  4:detachError!:VolumeError
storage/v1.VolumeAttributesClass 1:metadata:meta/v1.ObjectMeta 2:driverName! 3:parameters:{}
storage/v1.VolumeError 1:time:Time 2:message 3:errorCode!:int
storage/v1.VolumeNodeResources 1:count!:int
`;
